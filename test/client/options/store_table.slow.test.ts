/**
 * Crosses every call of a store with every option name. Each name has an effect or is refused.
 * Calls and names come from the public types, so one that the table lacks fails the test.
 */
import * as assert from 'uvu/assert';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { crossSite } from './crossing.ts';
import { SITES } from './sites.ts';
import { PUBLIC_METHODS } from './words.ts';
import { startWorld } from './world.ts';

const WITHOUT_OPTIONS = [
  'Bytes.subarray',
  'Bytes.toString',
  'Codec.encode',
  'Codec.decode',
  'EmbeddedStore.advanceTime',
  'KeptLease.close',
  'Store.close',
  'Store.withCodec',
  'Store.withPrefix',
  'Store.withTextKeys',
  'Store.withTupleKeys',
  'Transaction.join',
];
/** entry_points.test.ts crosses these. */
const OF_EMBEDDED_STORES = ['ReaderSnapshot.get', 'ReaderSnapshot.getEntry', 'ReaderSnapshot.scan'];

test('the option test table covers every public store method', () => {
  const covered = new Set([
    ...SITES.map(({ name }) => name.split(' ')[0]),
    ...WITHOUT_OPTIONS,
    ...OF_EMBEDDED_STORES,
  ]);
  assert.equal([...covered].sort(), PUBLIC_METHODS.toSorted());
});

for (const site of SITES)
  test(`${site.name} honors or rejects every option name`, () => crossSite(site, ({ store }) => store));

test('every call rejects non-object options, hidden unknown options and extra arguments', async () => {
  class Hidden {
    get NX(): boolean {
      return true;
    }
  }
  await using world = await startWorld();
  for (const { name, prepare, base = {} } of SITES) {
    const call = await prepare(world.store);
    const hidden = [
      Object.assign(new Hidden(), base),
      Object.assign(Object.create({ NX: true }), base),
      Object.defineProperty({ ...base }, 'NX', { value: true }),
    ];
    // An array of strings would be a tuple prefix.
    for (const wrong of [[{}], 5, null, new Map(), new AbortController().signal, ...hidden])
      await rejects(() => call(wrong as never), 'INVALID_ARGUMENT');
    if (!name.includes(' '))
      await rejects(() => Reflect.apply(call, undefined, [base, { limit: 1 }]), 'INVALID_ARGUMENT');
    // Frees the locks that `prepare` took.
    await world.store.deleteRange({ prefix: 'e/' });
  }
});

test.run();
