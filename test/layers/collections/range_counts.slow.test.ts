/** Tests that the node counts a range of an index, and that no writer's arrays make a record count twice. */
import * as assert from 'uvu/assert';
import { internalsOf } from '../../../src/client/internals.ts';
import { open, type Store } from '../../../src/index.ts';
import { collection } from '../../../src/layers/collections.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { raw, USERS, useStores } from './collection_lab.ts';

const { testBoth } = useStores();

const COUNT = 1_500;
const ALL = { gte: 0 };
const players = (length = COUNT) => Array.from({ length }, (_, id) => ({ id, value: { points: id } }));
const scoresOf = (store: Store, unique = false) =>
  collection<{ points: number | number[] }>(store, 'users', { indexes: { points: { unique } } });

/** Returns how many keys `work` has scanned. */
async function scannedBy(store: Store, work: () => Promise<unknown>): Promise<number> {
  const { channel } = internalsOf(store).core;
  const { scan } = channel;
  let keys = 0;
  channel.scan = (request, options) => {
    // A count scans at its revision, and the background pass at the latest.
    if (request.revision > 0) keys += request.limit;
    return scan.call(channel, request, options);
  };
  await work().finally(() => Object.assign(channel, { scan }));
  return keys;
}

/** Counts until that reads no pages of entries, and checks every result. */
function untilFast(store: Store, scores: ReturnType<typeof scoresOf>, expected: number): Promise<void> {
  const count = async () => assert.is(await scores.count('points', ALL), expected);
  return until(async () => (await scannedBy(store, count)) === 0, 'a count without a scan');
}

for (const unique of [false, true])
  testBoth(`lets the node count a range of a ${unique ? 'unique' : 'plain'} index`, async (store) => {
    const scores = scoresOf(store, unique);
    await scores.putMany(players());
    await untilFast(store, scores, COUNT);
    await scores.put(3, { points: 5_000 });
    await scores.delete(1_400);
    const scanned = await scannedBy(store, async () => {
      assert.is(await scores.count('points', { gt: 999 }), 500);
      assert.is(await scores.count('points', { anyOf: [3, 4, 5_000] }), 2);
    });
    assert.is(scanned, 0);
  });

testBoth('counts a record once when another writer gives it an array later', async (store) => {
  const [scores, other] = [scoresOf(store), collection(store, 'users')];
  await scores.putMany(players());
  await untilFast(store, scores, COUNT);
  // The entry of 700 stays as it is.
  await other.put(700, { points: [700, 701] });
  for (let round = 0; round < 5; round++) assert.is(await scores.count('points', ALL), COUNT);
  assert.is(await scores.count('points', { anyOf: [700, 701] }), 2);
  assert.is(await scores.count('points', { gte: 700, lte: 701 }), 2);
  await other.put(700, { points: 700 });
  await untilFast(store, scores, COUNT);
});

testBoth('counts a record once when its array is among many new entries', async (store) => {
  const scores = scoresOf(store);
  await scores.putMany(players());
  await untilFast(store, scores, COUNT);
  await scores.putMany(players(12_000));
  await scores.put('last', { points: [20_000, 20_001] });
  assert.is(await scores.count('points', ALL), 12_001);
});

test('counts a record once when an import has copied its entries ahead of it', async () => {
  await using store = await open({ memory: true });
  const scores = scoresOf(store);
  await scores.putMany(players());
  for (const points of [2_000, 2_001])
    await raw(store).put([...USERS, 'index', 'points', points, 'late'], 'late', { raw: true });
  for (let round = 0; round < 10; round++) await scores.count('points', ALL);
  await raw(store).put([...USERS, 'record', 'late'], { points: [2_000, 2_001] }, { raw: true });
  for (let round = 0; round < 10; round++) assert.is(await scores.count('points', ALL), COUNT + 1);
});

test.run();
