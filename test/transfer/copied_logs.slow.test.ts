/** Tests that a log with a retention goes on ending its entries after an import or a restore. */
import { writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { prefixDifference, type RestoreMode, restorePrefix } from '../../src/backup/restore_prefix.ts';
import { open, type Store } from '../../src/index.ts';
import { log } from '../../src/layers/log.ts';
import { RecordWriter } from '../../src/transfer/record_writer.ts';
import {
  appendWithTtl,
  consumed,
  DAY,
  fill,
  HOUR,
  MINUTE,
  resumed,
  sectionsOf,
  valuesIn,
} from '../layers/log/log_lab.ts';
import { killAll, kvorum, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

test.after(() => killAll());

const eventsOf = (store: Store) => log<number>(store, 'events', { keepMs: HOUR });

/** The store's time, which `advanceTime` moves. */
async function nowIn(store: Store): Promise<number> {
  await store.put('clock', '', { ttlMs: 1_000 });
  return (await store.getEntry('clock'))!.expiresAtMs! - 1_000;
}

async function restore(store: Store, mode: RestoreMode, revision: number) {
  const nowMs = await nowIn(store);
  const past = () => store.scan({ prefix: ['log'], revision });
  const options = { store, clock: { wallMs: () => nowMs }, prefix: ['log'], mode, past };
  const { counts } = await prefixDifference(options);
  await restorePrefix(options);
  return counts;
}

const openWithHistory = () => open({ memory: true, config: { node: { historyRevisions: 1_000_000 } } });

for (const ageMs of [0, 30 * MINUTE])
  test(`ends imported entries whose alarm has expired in the file, ${ageMs} ms after their append`, async () => {
    await using from = await open({ memory: true });
    await fill(eventsOf(from), [0, 1]);
    if (ageMs > 0) await from.advanceTime(ageMs);
    const { entries } = await from.range({ prefix: ['log'] });
    await using store = await open({ memory: true });
    for (let count = 0; count < 10; count++) await store.put('n', '');
    await store.advanceTime(DAY);
    const writer = new RecordWriter(store, { nowMs: () => nowIn(store), onProgress() {} });
    await writer.write(ReadableStream.from([entries]));
    assert.equal(await valuesIn(eventsOf(store)), [0, 1]);
    await store.advanceTime(DAY);
    assert.equal(await sectionsOf(store, 'events'), []);
  });

test('keeps imported entries that have asked for no end when a writer asks for a short one', async () => {
  await using from = await open({ memory: true });
  await appendWithTtl(from, 'events', 0);
  const { entries } = await from.range({ prefix: ['log'] });
  await using store = await open({ memory: true });
  for (let count = 0; count < 10; count++) await store.put('n', '');
  await new RecordWriter(store, { nowMs: () => nowIn(store), onProgress() {} }).write(
    ReadableStream.from([entries]),
  );
  await eventsOf(store).append(1);
  await store.advanceTime(DAY);
  assert.equal(await valuesIn(eventsOf(store)), [0, 1]);
});

test('refuses to import the head of an empty log into a store that is behind it', async () => {
  const [home, key] = [temporaryDirectory(), ['log', 'events', 'head']];
  writeFileSync(`${home}/head.jsonl`, JSON.stringify({ key, value: { gone: '0000000000000900-000000' } }));
  const { status, stderr } = await kvorum(['--data', `${home}/to`, 'import', `${home}/head.jsonl`]);
  assert.is(status, 1);
  assert.match(stderr, 'holds revision 900');
});

test('restores a dropped log with its consumer, and ends its entries in their time', async () => {
  await using store = await openWithHistory();
  const events = eventsOf(store);
  await events.append(0);
  await consumed(events);
  await events.append(1);
  const { revision } = await store.put('last', '');
  await events.drop();
  await store.advanceTime(10 * MINUTE);
  await restore(store, 'missing', revision);
  assert.equal(await consumed(events), { values: [1], missed: [] });
  await store.advanceTime(2 * HOUR);
  assert.equal(await valuesIn(events), []);
});

test('finds nothing missing in a log that was only trimmed', async () => {
  await using store = await openWithHistory();
  const events = eventsOf(store);
  await fill(events, [0, 1]);
  const { revision } = await store.put('last', '');
  await store.advanceTime(2 * HOUR);
  await events.append(2);
  assert.equal([(await restore(store, 'missing', revision)).missing, await valuesIn(events)], [0, [2]]);
});

test('undoes a retention that was too short', async () => {
  await using store = await openWithHistory();
  const events = eventsOf(store);
  const [first] = await fill(events, [0, 1, 2]);
  await store.advanceTime(MINUTE);
  const { revision } = await store.put('last', '');
  await events.setRetention({ keepMs: 1 });
  await store.advanceTime(MINUTE);
  await restore(store, 'exact', revision);
  assert.equal(await resumed(events, first), [1, 2]);
  await store.advanceTime(HOUR);
  assert.equal(await valuesIn(events), []);
});

test.run();
