/**
 * Cuts power at each disk operation in turn while a lagging follower installs a snapshot. The follower must
 * restart, catch up and reach the same state as the leader.
 */

import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { checkDirectory } from '../../src/node/offline/check_directory.ts';
import { LOSS_RULES } from '../../src/storage/disk/memory_disk_nodes.ts';
import { parseLevelMarkName } from '../../src/storage/log/segments/format.ts';
import { timeBudgetMs } from '../support/budget.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, WAIT_MS } from './cluster_lab.ts';
import { assertSameState } from './state_dump.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
const MIN_INSTALLS = 6;
const MAX_INSTALL_ATTEMPTS = 60;
const BUDGET_MS = timeBudgetMs(20_000, 'KVORUM_CRASH_MS');
const CONFIG = {
  raft: { snapshotChunkBytes: 64 * KIB },
  storage: {
    checkpointLogBytes: MIB,
    logRetainBytes: 0,
    segmentSizeBytes: 128 * KIB,
    preallocateBytes: 16 * KIB,
  },
  node: { historyRevisions: 12 },
} satisfies ConfigInput;

/**
 * Writes until the leader has truncated all its current log entries, so that a follower left at this point
 * needs a snapshot.
 */
async function writeUntilTruncated(lab: ClusterLab, leader: LabNode, round: number): Promise<void> {
  const segments = async (): Promise<number[]> =>
    (await lab.disks.get(leader.id)!.list(`node-${leader.id}/log`))
      .filter((name) => parseLevelMarkName(name) === undefined)
      .map((name) => Number.parseInt(name, 16));
  const newest = Math.max(...(await segments()));
  await leader.store.put(`round/${round % 5}`, `${round}`, { ttlMs: 3_600_000 });
  await until(
    async () => {
      for (let i = 0; i < 5; i++) await leader.store.put(`k/${i}`, `${round}/${i}`.padEnd(60 * KIB, '.'));
      // Housekeeping truncates the log on a timer. Let one round run before the next writes.
      await sleep(50);
      return Math.min(...(await segments())) > newest + 1;
    },
    'the log to be cut',
    WAIT_MS,
  );
}

test('a follower catches up after a power cut at any step of a snapshot installation', async () => {
  await using lab = await ClusterLab.start(3, CONFIG, new Map(), 20);
  const leader = await lab.leader();
  const { id } = lab.follower(leader);
  const started = performance.now();
  let operations = 0;
  let cuts = 0;
  let installed = 0;
  // Give a slow machine more time, but cap the attempts in case no snapshot is ever installed.
  const tooFew = (): boolean => installed < MIN_INSTALLS && cuts < MAX_INSTALL_ATTEMPTS;
  for (let at = 1; tooFew() || performance.now() - started < BUDGET_MS; at++) {
    if (operations > 0 && at > operations) at = 1;
    const rule = LOSS_RULES[cuts % LOSS_RULES.length]!;
    const random = seeded(cuts);
    lab.crash(id);
    await writeUntilTruncated(lab, leader, cuts);
    const disk = lab.disks.get(id)!;
    const before = disk.operations;
    disk.crashAt(at + 1);
    // The node may crash during startup or installation, or not at all if it never reaches the operation.
    await lab.startNode(id).catch((error) => {
      if (!disk.down) throw error;
    });
    const caughtUp = (): boolean =>
      lab.nodes.get(id)?.node.service.status().appliedIndex ===
      lab.nodes.get(leader.id)!.node.service.status().appliedIndex;
    await until(() => disk.down || caughtUp(), 'the power cut or the end of the installation', WAIT_MS);
    if (!disk.down) operations = Math.max(operations, at - 1, disk.operations - before);
    const installs = (): number => lab.nodes.get(id)?.node.parts.replication.snapshots.installedCount ?? 0;
    const installedBefore = installs();
    if (lab.nodes.has(id)) lab.crash(id, rule, random);
    else disk.crash(rule, random);
    await lab.startNode(id);
    try {
      await assertSameState(lab, [leader.id, id]);
    } catch (error) {
      console.error(`power cut at operation ${at}, rule ${rule}`);
      throw error;
    }
    if (installedBefore + installs() > 0) installed++;
    await lab.stopNode(id);
    const { damages } = await checkDirectory(disk, `node-${id}`, () => undefined);
    assert.equal(damages, []);
    await lab.startNode(id);
    cuts++;
  }
  if (process.env['KVORUM_VERBOSE'] !== undefined)
    console.log(
      `${cuts} power cuts, ${installed} installations, ${operations} operations in one that was left alone`,
    );
  assert.ok(installed >= MIN_INSTALLS, `only ${installed} snapshots were installed`);
});

test.run();
