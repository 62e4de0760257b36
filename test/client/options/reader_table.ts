/** Runs on a reader thread: crosses the reader's calls with every option name. */
import * as assert from 'uvu/assert';
import type { KeyEntry } from '../../../src/client/types/store_types.ts';
import type { Reader } from '../../../src/embedded/threads/reader.ts';
import { rejects } from '../../support/outcomes.ts';
import { SAMPLES } from './sites.ts';
import { knownWords, ownName } from './words.ts';
import { itemsOf, outcomeOf } from './world.ts';

type Entry = KeyEntry<Uint8Array | undefined>;

const entriesOf = (scan: () => AsyncIterable<Entry> | Iterable<Entry>): Promise<string> =>
  outcomeOf(async () => (await itemsOf(scan())).map(({ key, value }) => `${[...key]}=${[...(value ?? [])]}`));

/** REQUIRES: the store is strict and filled as in world.ts. Returns the number of calls that were crossed. */
export default async function crossReader(reader: Reader): Promise<number> {
  const snapshot = reader.snapshot();
  const calls: readonly [target: object, method: string, before: unknown[], known?: string][] = [
    [reader, 'get', ['a'], ''],
    [reader, 'getEntry', ['a'], ''],
    [reader, 'snapshot', [], ''],
    [reader, 'at', [2], ''],
    [
      reader,
      'put',
      ['a', 'v'],
      'appendRevision ifAbsent ifRevision keepTtl lease raw signal timeoutMs ttlMs',
    ],
    [reader, 'putSync', ['a', 'v'], 'raw timeoutMs ttlMs'],
    [reader, 'deleteSync', ['a'], 'raw timeoutMs'],
    [reader, 'scan', []],
    [snapshot, 'get', ['a'], ''],
    [snapshot, 'getEntry', ['a'], ''],
    [snapshot, 'scan', []],
  ];
  const methods = calls.filter(([target]) => target === reader).map(([, method]) => method);
  assert.equal(
    Object.getOwnPropertyNames(Object.getPrototypeOf(reader)).sort(),
    [...methods, 'close', 'constructor', 'revision'].sort(),
  );
  for (const [target, method, before, expected] of calls) {
    const call = (...rest: unknown[]) =>
      Reflect.apply(Reflect.get(target, method), target, [...before, ...rest]);
    const known = await knownWords(call);
    await rejects(() => call({ [ownName()]: 1 }), 'INVALID_ARGUMENT');
    if (expected !== undefined) {
      assert.is(known.sort().join(' '), expected, method);
      continue;
    }
    for (const name of known) {
      const options = { [name]: SAMPLES[name] };
      const expectedEntries = await entriesOf(() => reader.store.scan(options));
      assert.is(await entriesOf(() => call(options) as Iterable<Entry>), expectedEntries, `${name} of scan`);
    }
  }
  assert.is([...reader.scan('p/', { limit: 2 })].length, 2);
  assert.equal(['a', 'none'].map(snapshot.get).map(Boolean), [true, false]);
  await rejects(reader.store.get('a', { atTimeMs: 1 }), 'UNSUPPORTED');
  reader.putSync('brief', 'v', { ttlMs: 60_000 });
  await reader.put('brief', 'w', { keepTtl: true });
  assert.ok(reader.getEntry('brief')?.expiresAtMs);
  return calls.length;
}
