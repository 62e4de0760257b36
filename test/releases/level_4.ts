/**
 * Defines the fixture `level_4` of releases from 0.5.0 on: value tables, a rotated token secret, and the
 * rules and notes of queues. `fillLevel4` runs with the release's build, and `checkLevel4` with later ones.
 */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import type { queue } from '../../src/layers/queue.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { readManifest } from '../../src/storage/tables/format/manifest.ts';

const CENTURY_MS = 100 * 365 * 24 * 3_600_000;
const WAIT = { waitMs: 30_000 };
const RULES = { visibilityMs: CENTURY_MS, maxAttempts: 1, backoffMs: 0, concurrency: 1 };
/** On both sides of `storage.minSeparatedBytes`, and of a block. */
const SIZES = [511, 512, 1_500, 70_000];
const ROUNDS = 3;

const valueIn = (round: number, index: number): string =>
  ''.padEnd(SIZES[(index + round) % SIZES.length]!, `value ${index} of round ${round}, `);

export async function fillLevel4(store: Store, queueOf: typeof queue): Promise<void> {
  // Each round spares four more keys, so that every value table keeps live values.
  for (let round = 0; round < ROUNDS; round++) {
    for (let i = 4 * round; i < 4 * ROUNDS; i++) await store.put(`values/${i}`, valueIn(round, i));
    await store.maintenance.compact((await store.put('round', `${round}`)).revision, { physical: true });
  }
  const ruled = queueOf(store, 'ruled');
  await ruled.setRules(RULES);
  await ruled.enqueue('a', { id: 'own rules', maxAttempts: 3, priority: 1 });
  await (await ruled.claim(WAIT))!.fail('first');
  await ruled.enqueue('b', { id: 'stored rules' });
  await ruled.enqueue('c', { id: 'dated', runAt: new Date('2200-01-01') });

  const timed = queueOf(store, 'timed');
  await timed.schedule('report', 'all', { everyMs: 3_000 });
  const run = await timed.claim(WAIT);
  await timed.schedule('report', 'all', { everyMs: CENTURY_MS });
  await run!.ack();

  const busy = queueOf(store, 'busy', { visibilityMs: 3_000 });
  await busy.enqueue('running', { id: 'sync', maxAttempts: 1 });
  await busy.claim(WAIT);
  assert.is((await busy.add('follower', { id: 'sync', runAgain: true })).outcome, 'next');

  await store.auth.addUser('root', undefined);
  await store.auth.grantRole('root', 'root');
  await store.auth.enable();
  await store.auth.rotate();
}

/** Checks that the records mean what they meant. Changes the queues. */
export async function checkLevel4(store: Store, queueOf: typeof queue): Promise<void> {
  for (let i = 0; i < 4 * ROUNDS; i++)
    assert.is(new TextDecoder().decode(await store.get(`values/${i}`)), valueIn(Math.floor(i / 4), i));

  const ruled = queueOf(store, 'ruled');
  assert.equal(await ruled.rules(), RULES);
  assert.is((await ruled.get('own rules'))?.error, 'first');
  for (const expected of ['own rules 2', 'own rules 3', 'stored rules 1']) {
    const job = (await ruled.claim(WAIT))!;
    assert.is(`${job.id} ${job.attempt}`, expected);
    assert.is(await ruled.claim(), undefined, 'the stored concurrency is 1');
    await job.fail('again');
  }
  const states = ['own rules', 'stored rules', 'dated'].map(async (id) => (await ruled.get(id))?.state);
  assert.equal(await Promise.all(states), ['dead', 'dead', 'delayed']);

  // The claim of the running job has expired since.
  assert.is((await queueOf(store, 'busy').claim(WAIT))?.payload, 'follower');

  const [report] = await queueOf(store, 'timed').schedules();
  assert.equal([report?.everyMs, report?.lastEnd?.outcome], [CENTURY_MS, 'done']);
}

export const hasValueTables = async (path: string): Promise<boolean> =>
  (await readManifest(new NodeDisk(), `${path}/tree`))!.levels.values.size > 0;

export const LARGE = 'x'.repeat(2_000);

/** Writes and flushes a large value, and closes the store. Returns whether the tree has separated any. */
export async function separates(store: Store, path: string): Promise<boolean> {
  const { revision } = await store.put('large', LARGE);
  await store.maintenance.compact(revision, { physical: true });
  await store.close();
  return hasValueTables(path);
}
