/** Tests that the short path of plain puts gives what the general path gives, which a caller's puts take. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { PlainPuts } from '../../src/node/calls/plain_puts.ts';
import { callerOf } from '../../src/service/caller.ts';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { increment, put, remove, write } from '../kv/commands.ts';
import { test } from '../support/suite.ts';
import { startSingleNode } from './single_node.ts';

const STORED_KEYS = 120;
const DAMAGED_ID = 7;
/** Every ninth key is too long for a group's slot. Those from 200 on lie above all stored keys. */
const keyOf = (id: number): string => `k${String(id).padStart(3, '0')}`.padEnd(id % 9 === 8 ? 300 : 0, '.');
const textOf = (id: number): string => `<value ${id}>`.padEnd(400, '.');

/** The clock stands still, so that two runs write the same times. */
function start(disk: MemoryDisk, durability: 'os' | 'fsync') {
  const clock = { wallMs: () => 1_800_000_000_000, monotonicMs: () => 1_000 };
  const ports = { timers: realPorts().timers, clock, random: new SeededRandom(1) };
  const storage = { durability, minSeparatedBytes: 1_000_000 } as const;
  return startSingleNode(disk, { storage, limits: { maxValueBytes: 100_000 } }, 'turn', { ports });
}

async function filesOf(disk: MemoryDisk, folder: string): Promise<[string, Buffer][]> {
  const paths = (await disk.list(`node/${folder}`)).sort().map((name) => `node/${folder}/${name}`);
  return Promise.all(paths.map(async (path) => [path, Buffer.from(await disk.readFile(path))]));
}

/** Returns a store with two tables, of which one has a damaged block. */
async function prepare(): Promise<MemoryDisk> {
  const disk = new MemoryDisk();
  for (const first of [0, STORED_KEYS / 2]) {
    const { store } = await start(disk, 'os');
    for (let id = first; id < first + STORED_KEYS / 2; id++) await store.put(keyOf(id), textOf(id));
    // These fill the memtable.
    for (let i = 0; i < 12; i++) await store.put(keyOf(199), 'v'.repeat(99_000));
    await store.close();
  }
  for (const [path, bytes] of await filesOf(disk, 'tree/tables')) {
    const at = bytes.indexOf(`<value ${DAMAGED_ID}>`);
    if (at >= 0) disk.damage(path, at, 1);
  }
  return disk;
}

/** Submits each burst within one turn. Returns the outcomes, and the stored bytes. */
async function run(from: MemoryDisk, durability: 'os' | 'fsync', bursts: Uint8Array[][], isShort: boolean) {
  const disk = from.fork();
  const { node, store, ended } = await start(disk, durability);
  const call = isShort ? {} : { caller: callerOf('process', {}) };
  const outcomes: unknown[] = [];
  for (const burst of bursts) {
    const results = burst.map(async (bytes) => node.service.write(bytes, call));
    outcomes.push(...(await Promise.all(results.map((one) => one.catch(({ code }: KvError) => code)))));
  }
  const [failure, log] = [ended(), await filesOf(disk, 'log')];
  await store.close();
  assert.is(failure, undefined);
  return { outcomes, files: [...log, ...(await filesOf(disk, 'tree/tables'))] };
}

async function countingShortPuts(use: () => Promise<void>): Promise<number> {
  const { propose } = PlainPuts.prototype;
  let count = 0;
  PlainPuts.prototype.propose = function (...given) {
    count++;
    return propose.apply(this, given);
  };
  await use().finally(() => (PlainPuts.prototype.propose = propose));
  return count;
}

test('gives equal results and equal stored bytes on both paths, also where a block is damaged', async () => {
  const disk = await prepare();
  const key = fc.oneof(fc.nat(20), fc.nat(230)).map(keyOf);
  const value = fc.oneof({ weight: 30, arbitrary: fc.string() }, fc.constant('v'.repeat(100_001)));
  const options = fc.constantFrom(
    { ttlMs: 5 },
    { lease: 7n },
    { prevKv: true },
    { ignoreValue: true },
    { ignoreLease: true },
    { keepTtl: true },
    { appendRevision: true },
  );
  const operation = fc.oneof(
    { weight: 12, arbitrary: fc.tuple(key, value).map((given) => put(...given)) },
    fc.tuple(key, options).map(([one, given]) => put(one, '', given)),
    key.map((one) => remove(one)),
    key.map((one) => increment(one, 1)),
  );
  const burst = fc.array(
    operation.map((one) => encodeCommand(write(one))),
    { minLength: 1, maxLength: 100, size: 'max' },
  );
  const seen = new Set<unknown>();
  await fc.assert(
    fc.property(fc.constantFrom('os', 'fsync'), fc.array(burst), async (durability, bursts) => {
      const [short, general] = [
        await run(disk, durability, bursts, true),
        await run(disk, durability, bursts, false),
      ];
      assert.equal(short.outcomes, general.outcomes);
      assert.is(short.files.length, general.files.length);
      for (const [i, [path, bytes]] of short.files.entries())
        assert.ok(bytes.equals(general.files[i]![1]), path);
      for (const outcome of short.outcomes) if (typeof outcome === 'string') seen.add(outcome);
    }),
    { numRuns: 40 },
  );
  assert.ok(seen.has('CORRUPT') && seen.has('VALUE_TOO_LARGE'), [...seen].join());
});

test('refuses only the damaged put of a burst, and takes the short path only without a caller', async () => {
  const disk = await prepare();
  const ids = [...Array.from({ length: 70 }, (_, i) => 30 + i), DAMAGED_ID, 200];
  const burst = ids.map((id) => encodeCommand(write(put(keyOf(id), 'new'))));
  for (const isShort of [true, false]) {
    const count = await countingShortPuts(async () => {
      const { outcomes } = await run(disk, 'fsync', [burst], isShort);
      assert.equal(
        ids.filter((_, i) => outcomes[i] === 'CORRUPT'),
        [DAMAGED_ID],
      );
    });
    assert.is(count, isShort ? ids.length : 0);
  }
});

test.run();
