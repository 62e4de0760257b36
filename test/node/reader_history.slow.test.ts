/** Tests that an embedded store without history limits of its own drops no history before it writes. */
import { randomBytes } from 'node:crypto';
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { queue } from '../../src/layers/queue.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { SeededRandom } from '../support/random.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep } from '../support/waiting.ts';
import { startSingleNode } from './single_node.ts';
import { PausablePorts } from './sleepy_ports.ts';

useVirtualTime({ turnMs: 1 });

const MIB = 1024 * 1024;
const HOUR_MS = 3_600_000;
const FIRST_DRAFT = 2;
const KEEPS_ALL = { historyRevisions: 0 };
/** The settings of `kvorum --data`. */
const COMMAND = { historyRevisions: 0, historyBytes: Number.MAX_SAFE_INTEGER };

type Work = (store: Store) => Promise<unknown>;

/** Opens the store `hours` after the application wrote it, and returns whether the first draft is left. */
async function run(disk: MemoryDisk, node: ConfigInput['node'], hours: number, work: Work): Promise<boolean> {
  const ports = Object.assign(new PausablePorts(), { wallOffsetMs: hours * HOUR_MS });
  const config = { node, storage: { tableSizeBytes: MIB } };
  const started = await startSingleNode(disk, config, 'turn', { ports, embedded: true });
  await work(started.store).finally(() => started.store.close());
  return started.node.parts.storage.stateMachine.compactRevision < FIRST_DRAFT;
}

/** As release 0.8.0 leaves it, without its limits. */
let written: MemoryDisk;
let remembering: MemoryDisk;

test.before(async () => {
  written = new MemoryDisk({ capacityBytes: 256 * MIB });
  await run(written, KEEPS_ALL, 0, async (store) => {
    assert.is((await store.put('contract', 'first draft')).revision, FIRST_DRAFT);
    for (let n = 0; n < 16; n++) await store.put('contract', randomBytes(MIB / 2));
    await store.put('session', 'ann', { ttlMs: HOUR_MS });
    await store.put('leased', 'ann', { lease: (await store.leases.grant({ ttlMs: HOUR_MS })).id });
    await store.put('held', 'ann', { lease: (await store.leases.grant({ ttlMs: 100 * HOUR_MS })).id });
    await queue(store, 'mails').add('hello');
  });
  remembering = written.fork();
  await written.remove('node/history.limits');
});

/** The history exceeds a third of `spareBytes`, which is the default limit. */
function copyWith(spareBytes: number): MemoryDisk {
  const disk = written.fork();
  disk.takeSpace(spareBytes);
  return disk;
}

const READS: Record<string, Work> = {
  get: (store) => store.get('session'),
  count: (store) => store.count({ prefix: '' }),
  txn: (store) => store.txn({ then: [{ type: 'get', key: 'leased' }] }),
  watch: async (store) => {
    for await (const _ of store.watch({ prefix: '', fromRevision: FIRST_DRAFT })) break;
  },
  lease: (store) => codeOf(store.leases.grant({ ttlMs: 100 })),
  revoke: (store) => codeOf(store.leases.grant({ ttlMs: 9_000 }).then(({ id }) => store.leases.revoke(id))),
  jobs: (store) => queue(store, 'mails').list({ state: 'ready' }),
  hash: (store) => store.maintenance.hash(),
  pause: () => sleep(1_200),
};

test('drops no history when a process without limits only reads', async () => {
  const random = new SeededRandom(Number(process.env['KVORUM_SEED'] ?? 1));
  for (const node of [{}, COMMAND])
    for (const spareBytes of [16 * MIB, 2 * MIB])
      for (const hasCounts of [true, false]) {
        const disk = copyWith(spareBytes);
        if (!hasCounts) await disk.remove('node/history.counts');
        const names = Object.keys(READS).sort(() => random.next() - 0.5);
        const isKept = await run(disk, node, random.pick([0, 24]), async (store) => {
          for (const name of names) await READS[name]!(store);
          await sleep(12_000);
        });
        assert.ok(isKept, JSON.stringify({ node, spareBytes, hasCounts, names }));
      }
});

const WRITES: Record<string, Work> = {
  put: (store) => store.put('other', 'v'),
  delete: (store) => store.delete('held'),
  txn: (store) => store.txn({ then: [{ type: 'put', key: 'other', value: 'v' }] }),
  revoke: async (store) => store.leases.revoke((await store.getEntry('held'))!.lease!),
  claim: (store) => queue(store, 'mails').claim(),
};

test('applies the default limits when the process writes in any way', async () => {
  for (const [name, write] of Object.entries(WRITES))
    assert.not.ok(
      await run(copyWith(16 * MIB), {}, 24, (store) => write(store).then(() => sleep(1_200))),
      name,
    );
});

test("keeps the application's history when a process without limits writes", async () => {
  for (const node of [{}, COMMAND]) {
    const disk = remembering.fork();
    disk.takeSpace(16 * MIB);
    assert.ok(await run(disk, node, 24, (store) => store.put('other', 'v').then(() => sleep(1_200))));
  }
});

test('makes room for the first write when the disk is full', async () => {
  assert.not.ok(
    await run(copyWith(2 * MIB), {}, 24, (store) => sleep(12_000).then(() => store.put('a', 'v'))),
  );
});

test('applies limits that were given when the process only reads', async () => {
  for (const node of [{ historyRevisions: 5 }, { historyHours: 1 }, { historyBytes: MIB }])
    assert.not.ok(await run(written.fork(), node, 24, () => sleep(1_200)), JSON.stringify(node));
});

test.run();
