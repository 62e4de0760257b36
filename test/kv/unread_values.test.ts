/** Writes and ranges follow the handle of a separated value only if somebody wants that value. */
import * as assert from 'uvu/assert';
import { CommandBudget } from '../../src/kv/command_budget.ts';
import type { Command, CommandResult } from '../../src/kv/model/command.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { tablePath } from '../../src/storage/tables/format/format.ts';
import { readManifest } from '../../src/storage/tables/format/manifest.ts';
import { TablesTree } from '../../src/storage/tables/tables_tree.ts';
import { outcome } from '../storage/tables/tree_lab.ts';
import { test } from '../support/suite.ts';
import { code, compare, key, keyName, NO_ID, put, range, remove, touch, txn, write } from './commands.ts';
import { createEngine, HIGH_LIMITS, Member, ports } from './members.ts';
import { PlainEngine } from './plain_engine.ts';

const VALUE = 'v'.repeat(5_000);
const LOAD: Command[] = [
  { type: 'quota', prefix: key('q'), limits: { maxBytes: 12_000, maxKeys: 10, maxRequestsPerSecond: 0 } },
  { type: 'quotaCounted', prefix: key('q'), revision: 1, bytes: 0, keys: 0 },
  { type: 'leaseGrant', id: NO_ID, lease: 7n, ttlMs: 5_000 },
  write(put('a', VALUE)),
  write(put('b', VALUE)),
  write(put('leased', VALUE, { lease: 7n })),
  write(put('q1', VALUE)),
  write(put('q2', VALUE)),
  write(put('timed', VALUE, { ttlMs: 5_000 })),
];

const WITHOUT_VALUE: Record<string, Command> = {
  'an overwrite': write(put('a', 'new')),
  'a delete': write(remove('a')),
  'a range delete': write(remove('a', 'z')),
  'a batch': txn([put('a', 'new'), remove('b')]),
  'a comparison of revisions': txn(
    [put('a', 'new')],
    [compare('modRevision', '=', 'a', 2)],
    [range('a', undefined, { keysOnly: true })],
  ),
  'a failed comparison': txn(
    [],
    [compare('version', '=', 'a', 9)],
    [range('a', undefined, { keysOnly: true })],
  ),
  'an expiry': { type: 'expire', keys: [key('timed')] },
  'a put that keeps the TTL': write(put('timed', 'new', { keepTtl: true })),
  'a put that keeps the lease': write(put('leased', 'new', { ignoreLease: true })),
  'a put with a lease': write(put('a', 'new', { lease: 7n })),
  'a revoked lease': { type: 'leaseRevoke', id: NO_ID, lease: 7n },
  'an expired lease': { type: 'leaseExpire', leases: [7n] },
  'a put within a quota': write(put('q1', 'n'.repeat(6_900))),
  'a put beyond a quota': write(put('q1', 'n'.repeat(7_100))),
  'a delete that makes room in a quota': txn([remove('q1', 'q2'), put('q3', VALUE)]),
};

const WITH_VALUE: Record<string, Command> = {
  'a put that returns the old value': write(put('a', 'new', { prevKv: true })),
  'a delete that returns the old value': write(remove('a', undefined, true)),
  'a put that keeps the value': write(put('a', '', { ignoreValue: true })),
  'a touch': write(touch('a', 1_000)),
  'a comparison of values': txn([put('a', 'new')], [compare('value', '=', 'a', VALUE)]),
  'a read after a comparison': txn([range('a')], [compare('version', '=', 'a', 1)]),
};

class CountingDisk extends MemoryDisk {
  readonly bytesRead = new Map<string, number>();

  override beginRead(path: string, wantedBytes: number, sizeBytes: number): void {
    this.bytesRead.set(path, (this.bytesRead.get(path) ?? 0) + wantedBytes);
    super.beginRead(path, wantedBytes, sizeBytes);
  }
}

/** A flushed store without a block cache, beside the model. */
async function flushedStore(isCold: boolean, minSeparatedBytes = 512) {
  const disk = new CountingDisk();
  let ticks = 0;
  const clock = { ...ports.clock, monotonicMs: () => (isCold ? ticks++ / 10 : 0) };
  const settings = { blockCacheBytes: 0, minSeparatedBytes };
  const tree = await TablesTree.open({ disk, path: '/tree', ports: { ...ports, clock }, settings });
  const engine = createEngine(tree);
  const [member, model] = [new Member(engine, HIGH_LIMITS), new Member(new PlainEngine(), HIGH_LIMITS)];
  for (const one of [member, model]) await one.entry(LOAD, 1_000);
  await member.checkpoint();
  await engine.get(key('b'), 100);
  assert.is(engine.synchronous, !isCold);
  const [values] = (await readManifest(disk, '/tree'))!.levels.valueTables();
  const path = tablePath('/tree/tables', values?.fileNumber ?? 0);
  disk.bytesRead.clear();
  return {
    member,
    engine,
    valueBytesRead: () => disk.bytesRead.get(path) ?? 0,
    damageValues(): void {
      for (let block = 0; block < values!.blockCount; block++) disk.damage(path, 2_500 + block * 5_050, 1);
    },
    /** Checks and applies the command as a single node does, and compares the outcome with the model's. */
    async run(command: Command): Promise<CommandResult> {
      await engine.checkReadable(member.machine.reads(command));
      const results = await member.entry([command], 100_000);
      assert.equal(results, await model.entry([command], 100_000));
      assert.equal(member.machine.captureState(), model.machine.captureState());
      return results[0]!;
    },
  };
}

for (const isCold of [false, true]) {
  const files = isCold ? 'cold files' : 'warm files';

  for (const [name, command] of Object.entries(WITHOUT_VALUE))
    test(`${name} reads no block of a value table, even a damaged one (${files})`, async () => {
      const store = await flushedStore(isCold);
      store.damageValues();
      const result = await store.run(command);
      assert.is(store.valueBytesRead(), 0);
      if (name === 'a put beyond a quota') assert.is(code(result), 'QUOTA_EXCEEDED');
      else assert.is(result.revision, name === 'a failed comparison' ? 7 : 8);
      await store.member.close();
    });

  for (const [name, command] of Object.entries(WITH_VALUE))
    test(`${name} reads the value, and is refused before the log if that is damaged (${files})`, async () => {
      const [intact, damaged] = [await flushedStore(isCold), await flushedStore(isCold)];
      await intact.run(command);
      assert.ok(intact.valueBytesRead() > 0);
      damaged.damageValues();
      const { index } = damaged.member;
      assert.is(await outcome(damaged.run(command)), 'CORRUPT');
      assert.is(damaged.member.index, index);
      for (const { member } of [intact, damaged]) await member.close();
    });

  test(`reads old values only for the keys of a watcher, whose damage stops no write (${files})`, async () => {
    const store = await flushedStore(isCold);
    const { writer } = store.member.machine;
    const told: unknown[] = [];
    writer.eventsWithPrevious = true;
    writer.watches = (stored) => stored.length === key('a').length;
    writer.onEvents = (_, [event], lacksPrevious) =>
      told.push([event!.previous?.value.length, lacksPrevious]);
    await store.run(write(put('timed', 'new')));
    assert.is(store.valueBytesRead(), 0);
    await store.run(write(put('a', 'new')));
    store.damageValues();
    await store.run(write(remove('b')));
    assert.equal(told, [
      [VALUE.length, false],
      [undefined, true],
    ]);
    await store.member.close();
  });

  test(`charges the read budget for a value wherever it lies (${files})`, async () => {
    for (const minSeparatedBytes of [512, 1_000_000]) {
      const { engine, member } = await flushedStore(isCold, minSeparatedBytes);
      const check = async (maxReadBytes: number): Promise<void> =>
        engine.checkReadable(
          member.machine.reads(txn([put('b', 'new')], [compare('version', '=', 'a', 1)])),
          new CommandBudget({ maxReadBytes, maxVisitedKeys: 10, maxDeleteRangeKeys: 10 }, false),
        );
      assert.equal(
        [await outcome(check(9_900)), await outcome(check(11_000))],
        ['REQUEST_TOO_LARGE', 'done'],
      );
      await member.close();
    }
  });
}

for (const reverse of [false, true])
  test(`a range reads no value to learn that more follows (${reverse ? 'backwards' : 'forwards'})`, async () => {
    const store = await flushedStore(false);
    const first = async (limit: number): Promise<unknown> => {
      const bounds = { start: key('a'), end: key('z'), revision: store.member.machine.revision, reverse };
      const { records, more } = await store.engine.scan({ ...bounds, limit, maxBytes: 1e9, keysOnly: false });
      return [...records.map((record) => `${keyName(record.key)} ${record.value.length}`), more];
    };
    const [one, two, three] = reverse ? ['timed', 'q2', 'q1'] : ['a', 'b', 'leased'];
    assert.equal(await first(1), [`${one} 5000`, true]);
    assert.ok(store.valueBytesRead() < 2 * VALUE.length);
    await store.run(write(remove(one!)));
    assert.equal(await first(1), [`${two} 5000`, true]);
    assert.equal(await first(2), [`${two} 5000`, `${three} 5000`, true]);
    await store.member.close();
  });

test.run();
