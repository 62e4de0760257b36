/** Tests that an embedded store sleeps while nothing is due, and gives back disk space when it is quiet. */
import * as assert from 'uvu/assert';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES } from '../../src/storage/disk/memory_disk_nodes.ts';
import { test } from '../support/suite.ts';
import { blockFor, testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep } from '../support/waiting.ts';
import { startSingleNode } from './single_node.ts';
import { PausablePorts } from './sleepy_ports.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
const DEFAULT_SIZES = { memtableSizeBytes: 64 * MIB, segmentSizeBytes: 64 * MIB, preallocateBytes: 8 * MIB };

/** The timers of a node that a failed test has left would keep virtual time running. */
const nodes: { halt(): void }[] = [];
test.after.each(() => {
  for (const node of nodes.splice(0)) node.halt();
});

/** Waits in steps of 10 ms, because each virtual millisecond costs many turns of the event loop. */
async function wait(ms: number): Promise<void> {
  for (const endMs = testPorts.clock.monotonicMs() + ms; testPorts.clock.monotonicMs() < endMs;) {
    blockFor(9);
    await sleep(1);
  }
}

async function start(disk = new MemoryDisk(), durability: 'fsync' | 'os' = 'fsync', node = {}, storage = {}) {
  const ports = new PausablePorts();
  const counts = { callbacks: 0 };
  const { every } = ports.timers;
  Object.assign(ports.timers, {
    every: (ms: number, run: () => void) =>
      every(ms, () => {
        counts.callbacks++;
        run();
      }),
  });
  const config = { storage: { ...DEFAULT_SIZES, ...storage, durability }, node };
  const started = await startSingleNode(disk, config, 'turn', { ports, embedded: true });
  nodes.push(started.node);
  return {
    ...started,
    ports,
    log: started.node.parts.storage.log,
    async callbacksIn(ms: number) {
      const before = counts.callbacks;
      await wait(ms);
      return counts.callbacks - before;
    },
  };
}

type Started = Awaited<ReturnType<typeof start>>;

async function bytesIn(disk: MemoryDisk, path: string) {
  const files = await Promise.all((await disk.list(path)).map((name) => disk.readFile(`${path}/${name}`)));
  return files.reduce((sum, file) => sum + file.length, 0);
}

async function overwrite({ store }: Started, times: number) {
  for (let n = 0; n < times; n++) await store.put(`k${n % 4}`, `${n} `.padEnd(KIB));
}

/** Returns how long it takes until a watch sees a delete, without any call meanwhile. */
async function msUntilDelete({ store, ports }: Started, key: string, act: () => Promise<unknown>) {
  const events = store.watch({ key });
  await act();
  const sinceMs = ports.clock.monotonicMs();
  for await (const { type } of events) if (type === 'delete') break;
  return ports.clock.monotonicMs() - sinceMs;
}

for (const durability of ['fsync', 'os'] as const)
  test(`sleeps when idle, and a write with durability ${durability} wakes it`, async () => {
    const lab = await start(undefined, durability);
    await lab.store.put('far', 'x', { ttlMs: 3_600_000 });
    await wait(3_000);
    assert.ok((await lab.callbacksIn(30_000)) <= 4);
    assert.ok(await lab.store.get('far', { level: 'sequential' }));
    assert.ok((await lab.callbacksIn(20_000)) <= 3, 'a read leaves it asleep');
    await lab.store.put('near', 'x', { ttlMs: 50 });
    const { revision } = lab.node.parts.storage.stateMachine;
    await wait(300);
    assert.is(lab.node.parts.storage.stateMachine.revision, revision + 1, 'the key was deleted');
    await lab.store.close();
  });

test('deletes a key or a lease on time that falls due while it sleeps', async () => {
  const lab = await start();
  const timed = await msUntilDelete(lab, 'a', () => lab.store.put('a', 'x', { ttlMs: 24_700 }));
  const lease = await lab.store.leases.grant({ ttlMs: 13_300 });
  const leased = await msUntilDelete(lab, 'b', () => lab.store.put('b', 'x', { lease: lease.id }));
  assert.ok(timed >= 24_690 && timed <= 24_950, `${timed}`);
  assert.ok(leased >= 13_290 && leased <= 13_550, `${leased}`);
  await lab.store.close();
});

test('tells a watch within two seconds what expired while the machine was suspended', async () => {
  const lab = await start();
  await lab.store.put('a', 'x', { ttlMs: 3_600_000 });
  await wait(3_000);
  const ms = await msUntilDelete(lab, 'a', async () => {
    await wait(1_100);
    lab.ports.wallOffsetMs = 7_200_000;
  });
  assert.ok(ms <= 2_100, `${ms}`);
  await lab.store.close();
});

test('answers a call on time that waits for the clock', async () => {
  const { store, ports } = await start();
  await store.put('a', 'x');
  await wait(3_000);
  const sinceMs = ports.clock.monotonicMs();
  assert.ok(await store.get('a', { atTimeMs: ports.clock.wallMs() + 500 }));
  assert.ok(ports.clock.monotonicMs() - sinceMs <= 700);
  await store.close();
});

test('preallocates its log only as far as it has grown, unless the disk is small', async () => {
  const disk = new MemoryDisk();
  const lab = await start(disk);
  await lab.store.put('a', 'x');
  assert.ok((await bytesIn(disk, 'node/log')) <= 160 * KIB, 'one key');
  await overwrite(lab, 2_000);
  const aheadBytes = lab.log.availableBytes();
  assert.ok(aheadBytes > MIB / 2 && aheadBytes < 3 * MIB, `${aheadBytes}`);
  await lab.store.close();
  const small = await start(new MemoryDisk({ capacityBytes: 250 * MIB }));
  assert.ok(small.log.availableBytes() > MIB / 2, `${small.log.availableBytes()}`);
  await small.store.close();
});

for (const durability of ['fsync', 'os'] as const)
  for (const when of ['closes', 'is quiet'])
    test(`leaves nothing to replay when it ${when} with durability ${durability}`, async () => {
      const disk = new MemoryDisk();
      const lab = await start(disk, durability);
      await overwrite(lab, 2_000);
      const last = lab.log.lastIndex();
      if (when === 'closes') await lab.store.close();
      else {
        await wait(25_000);
        lab.node.halt();
        disk.crash('all', Math.random);
      }
      const again = await start(disk, durability);
      assert.is(again.log.firstIndex(), last + 1);
      assert.ok((await bytesIn(disk, 'node/log')) <= 256 * KIB);
      assert.match(String(Buffer.from((await again.store.get('k3'))!)), /^1999 /);
      await again.store.close();
    });

test('loses no write when it crashes at any point of the checkpoint at close', async () => {
  const filled = new MemoryDisk();
  const lab = await start(filled);
  await overwrite(lab, 400);
  lab.node.halt();
  filled.crash('all', Math.random);
  const random = new SeededRandom(1);
  const whole = filled.fork();
  const undisturbed = await start(whole);
  const before = whole.operations;
  await undisturbed.store.close();
  assert.ok(undisturbed.log.firstIndex() > 400);
  for (let operation = 1; operation <= whole.operations - before; operation++) {
    const disk = filled.fork();
    const closing = await start(disk);
    disk.crashAt(operation);
    await Promise.allSettled([closing.store.close()]);
    disk.crash(LOSS_RULES[operation % LOSS_RULES.length]!, () => random.next());
    const again = await start(disk);
    assert.match(String(Buffer.from((await again.store.get('k3'))!)), /^399 /, `operation ${operation}`);
    await again.store.close();
  }
});

test('keeps writing while it drops its log', async () => {
  const disk = new MemoryDisk();
  const lab = await start(disk);
  await overwrite(lab, 400);
  await Promise.all([lab.log.roll(), overwrite(lab, 400), lab.log.roll()]);
  assert.ok(lab.log.segmentCount > 1);
  lab.node.halt();
  disk.crash('all', Math.random);
  const again = await start(disk);
  assert.is((await again.store.getEntry('k3'))?.version, 200);
  await again.store.close();
});

test('keeps the log at close for a backup that has not archived it', async () => {
  const disk = new MemoryDisk();
  await (await start(disk)).store.close();
  await (await disk.open('node/log.archived', 'open')).close();
  const lab = await start(disk);
  await overwrite(lab, 400);
  await lab.store.close();
  assert.is(lab.log.firstIndex(), 1);
  assert.is(lab.node.parts.storage.engine.durable?.index, lab.log.lastIndex());
});

test('closes at once on a disk that has no space for a checkpoint', async () => {
  const disk = new MemoryDisk({ capacityBytes: 1024 * MIB });
  const lab = await start(disk);
  await overwrite(lab, 400);
  disk.capacityBytes = 0;
  const sinceMs = lab.ports.clock.monotonicMs();
  await lab.store.close();
  assert.ok(lab.ports.clock.monotonicMs() - sinceMs < 1_000);
  disk.capacityBytes = 1024 * MIB;
  const again = await start(disk);
  assert.is((await again.store.getEntry('k3'))?.version, 100);
  await again.store.close();
});

test('shrinks to its retained history once it is quiet', async () => {
  const disk = new MemoryDisk();
  const lab = await start(disk, 'os', { historyRevisions: 50 });
  const puts = Array.from(
    { length: 100 },
    (_, n) => ({ type: 'put', key: `k${n}`, value: 'x'.repeat(KIB) }) as const,
  );
  for (let n = 0; n < 400; n++) await lab.store.batch(puts);
  await wait(30_000);
  const bytes = (await bytesIn(disk, 'node/log')) + (await bytesIn(disk, 'node/tree/tables'));
  assert.ok(bytes < 8 * MIB, `${bytes}`);
  await lab.store.close();
});

test('stays near its retained history under slow overwrites', async () => {
  const disk = new MemoryDisk();
  const sizes = { memtableSizeBytes: 4 * MIB, segmentSizeBytes: 4 * MIB, preallocateBytes: MIB / 4 };
  const lab = await start(disk, 'fsync', { historyRevisions: 10 }, sizes);
  const puts = Array.from(
    { length: 100 },
    (_, n) => ({ type: 'put', key: `k${n}`, value: 'x'.repeat(KIB) }) as const,
  );
  let mostBytes = 0;
  for (let second = 0; second < 90; second++) {
    await lab.store.batch(puts);
    await wait(1_000);
    if (second % 5 === 0)
      mostBytes = Math.max(
        mostBytes,
        (await bytesIn(disk, 'node/log')) + (await bytesIn(disk, 'node/tree/tables')),
      );
  }
  assert.ok(mostBytes < 6 * MIB, `${mostBytes}`);
  assert.is((await lab.store.getEntry('k3'))?.version, 90);
  await lab.store.close();
});

test.run();
