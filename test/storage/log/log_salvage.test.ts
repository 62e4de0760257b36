/** Tests which entries the salvage keeps of a damaged log, and what it says of the others. */
import * as assert from 'uvu/assert';
import { ENTRY_NOOP, type Entry } from '../../../src/raft/types.ts';
import { MemoryDisk } from '../../../src/storage/disk/memory_disk.ts';
import { salvageEntries } from '../../../src/storage/log/salvage.ts';
import { test } from '../../support/suite.ts';
import { entries, entry, LOG_PATH, openLog } from './log_fixture.ts';

/** After the segment header and a hard state. */
const FIRST_ENTRY_OFFSET = 128 + 48;

const noop = (index: number, term: number): Entry => ({
  index,
  term,
  kind: ENTRY_NOOP,
  data: new Uint8Array(0),
});

/** Writes each batch as one append, with the term of its entries, and closes the log. */
async function logOf(batches: readonly (readonly Entry[])[]): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  const log = await openLog(disk);
  for (const batch of batches) await log.append({ term: batch[0]!.term, vote: 1, commit: 0 }, batch, true);
  await log.close();
  return disk;
}

async function salvaged(disk: MemoryDisk, index: number, term = 1) {
  const kept: Entry[] = [];
  const keep = async (page: readonly Entry[]): Promise<void> => void kept.push(...page);
  return { kept, ...(await salvageEntries(disk, LOG_PATH, index, keep, { term })) };
}

async function damageEntry(disk: MemoryDisk, { data }: Entry): Promise<void> {
  for (const name of await disk.list(LOG_PATH)) {
    const at = Buffer.from(await disk.readFile(`${LOG_PATH}/${name}`)).indexOf(data);
    if (at >= 0) return disk.damage(`${LOG_PATH}/${name}`, at, 1);
  }
  assert.unreachable('the log does not hold the entry');
}

test('salvages a prefix of the log and reports the rest when any word of it is corrupt', async () => {
  const batches = [entries(1, 12, 1, 200), entries(13, 20, 1, 200), [noop(21, 2)], entries(22, 40, 2, 200)];
  const [whole, all, flushed] = [await logOf(batches), batches.flat(), 18];
  const lostCounts: number[] = [];
  for (const name of await whole.list(LOG_PATH)) {
    const file = `${LOG_PATH}/${name}`;
    for (let at = 0; at < (await whole.readFile(file)).length; at += 8) {
      const disk = whole.fork();
      disk.damage(file, at, 16);
      const { kept, lostEntries, isEndLost } = await salvaged(disk, flushed);
      const missing = all.length - flushed - kept.length;
      assert.equal(kept, all.slice(flushed, flushed + kept.length), `${name} at ${at}`);
      // Only the header of the last entry leaves its count open.
      assert.equal(
        [lostEntries, isEndLost],
        isEndLost && missing === 1 ? [0, true] : [missing, false],
        `${name} at ${at}`,
      );
      lostCounts.push(missing);
    }
  }
  // Only the 240 bytes of each command after the flushed entries cost anything.
  assert.is(lostCounts.filter((count) => count > 0).length, (21 * 240) / 8);
});

test("never joins a replaced entry to a later leader's entries when salvaging the log", async () => {
  const disk = await logOf([entries(1, 5, 1), entries(5, 7, 2)]);
  await damageEntry(disk, entry(5, 2));
  const { kept, lostEntries } = await salvaged(disk, 2);
  assert.ok(kept.every(({ term }) => term === 1));
  assert.is(lostEntries, 2);
});

test('salvages the entries after a corrupt no-op entry unless it replaced another entry', async () => {
  const marked = { ...noop(5, 2), data: new TextEncoder().encode('the mark') };
  for (const [last, keptCount] of [
    [4, 5],
    [5, 3],
  ] as const) {
    const disk = await logOf([entries(1, last, 1), [marked], entries(6, 7, 2)]);
    await damageEntry(disk, marked);
    assert.is((await salvaged(disk, 2)).kept.length, keptCount);
  }
});

test('salvages the log entries that replaced a corrupt one', async () => {
  const disk = await logOf([entries(1, 6, 1), entries(5, 7, 2)]);
  await damageEntry(disk, entry(5, 1));
  const { kept, lostEntries } = await salvaged(disk, 2);
  assert.equal([kept, lostEntries], [[...entries(3, 4, 1), ...entries(5, 7, 2)], 0]);
});

test('salvages no entries when a snapshot has replaced the log', async () => {
  const { kept, lostEntries } = await salvaged(await logOf([entries(1, 6, 1)]), 4, 2);
  assert.equal([kept, lostEntries], [[], 0]);
});

test('salvages the later log entries when the last flushed entry is corrupt', async () => {
  const replaced = await logOf([entries(1, 5, 1), entries(5, 7, 2)]);
  await damageEntry(replaced, entry(5, 2));
  assert.equal((await salvaged(replaced, 5, 2)).kept, entries(6, 7, 2));
  const restarted = await logOf([[noop(1, 1)], [noop(2, 2)], entries(3, 4, 2)]);
  restarted.damage(`${LOG_PATH}/${(await restarted.list(LOG_PATH))[0]}`, FIRST_ENTRY_OFFSET, 1);
  assert.is((await salvaged(restarted, 1, 1)).kept.length, 3);
});

test.run();
