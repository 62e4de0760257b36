/** Crosses one site with every word, and checks that no word is dropped. */
import * as assert from 'uvu/assert';
import type { Store } from '../../../src/client/types/store_types.ts';
import { thrownBy } from '../../support/outcomes.ts';
import { SAMPLES, type Site } from './sites.ts';
import { knownWords, ownName } from './words.ts';
import { outcomeOf, startWorld, type World } from './world.ts';

export type StoreOf = (world: World) => Store;

/** These matter only for a collection's keys, and without a leader. Other tests show their effect. */
const INERT_HERE = ['raw', 'stale'];

async function callOf(site: Site, store: Store): Promise<(options: object) => unknown> {
  const call = await site.prepare(store);
  return (options) => call(options as never);
}

async function observed(site: Site, storeOf: StoreOf, options: object): Promise<string> {
  await using world = await startWorld();
  const call = await callOf(site, storeOf(world));
  return await world.observe(() => call(options));
}

/** @param hasSample False for names whose effect another test shows. */
export async function crossSite(
  site: Site,
  storeOf: StoreOf,
  hasSample = (_name: string): boolean => true,
): Promise<void> {
  const { base = {}, pairs = {}, inert = [] } = site;
  await using world = await startWorld(true);
  const strictCall = await callOf(site, storeOf(world));
  const before = await world.observe(() => undefined);
  const known = (await knownWords(strictCall, base)).filter(hasSample);
  const own = { ...base, [ownName()]: 1 };
  assert.match(String(await thrownBy(() => strictCall(own))), 'has no option applicationField');
  assert.is(await world.observe(() => undefined), before, 'a refused call changes nothing');

  const plain = await observed(site, storeOf, base);
  assert.match(await observed(site, storeOf, own), /^INVALID_ARGUMENT/, 'also without strict');

  for (const name of known) {
    if (name === 'signal' || name === 'timeoutMs') continue;
    assert.ok(name in pairs || name in SAMPLES, `${name} needs a sample`);
    const [without, changed] = pairs[name] ?? [base, { ...base, [name]: SAMPLES[name] }];
    const reference = without === base ? plain : await observed(site, storeOf, without);
    const result = await observed(site, storeOf, changed);
    const isRefused = result.startsWith('INVALID_ARGUMENT');
    if (inert.includes(name) || INERT_HERE.includes(name))
      assert.ok(isRefused || result === reference, `${name} is not inert`);
    else assert.ok(!isRefused && result !== reference, `${name} has no effect: ${result.slice(0, 200)}`);
  }
  if (known.includes('signal')) {
    const outcome = await outcomeOf(() => strictCall({ ...base, signal: AbortSignal.abort() }));
    assert.ok(outcome === 'CANCELLED' || outcome === '[[]]', `signal has no effect: ${outcome}`);
  }
  if (known.includes('timeoutMs')) {
    world.stall();
    assert.is(await outcomeOf(() => strictCall({ ...base, timeoutMs: 1 })), 'TIMEOUT');
  }
}
