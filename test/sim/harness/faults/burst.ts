/**
 * A part of the liveness phase: a bulk load fills the small disks of a majority, or of a minority, with more
 * writes in flight than those disks hold. The leader or all nodes may then lose power. The delete of the load
 * must succeed, and every member must get its space back without an operator. Only a cluster that is set
 * to keep all history needs a compaction by hand.
 *
 * Invariant: the burst draws from a random stream of its own, and leaves the disks unlimited.
 */
import { KvError } from '../../../../src/foundation/errors.ts';
import { keepsAllHistory } from '../../../../src/kv/compaction.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { SimNode } from '../../../../src/sim/machines/sim_node.ts';
import type { Login } from '../load/permissions_load.ts';
import { Account, Caller } from './caller.ts';
import { type Hazards, partsOf, waitUntil } from './hazards.ts';

const KIB = 1024;
const MIB = 1024 * KIB;
/** The free space of a small disk. */
const ROOM_BYTES = [3 * MIB, 5 * MIB] as const;
const VALUE_BYTES = [32 * KIB, 120 * KIB] as const;
const IN_FLIGHT_BYTES = [2 * MIB, 6 * MIB] as const;
/** The simulator's usual limits keep too little in flight for a burst. */
const SETTINGS = {
  node: { maxPendingBytes: 8 * MIB },
  raft: { maxUncommittedBytes: 8 * MIB, maxInflightBytes: MIB },
};
/** A load that the cluster does not refuse ends after twice the room, or after this time. */
const LOAD_MS = 30_000;
const RETRY_MS = 100;

/** REQUIRES: every voter runs. The caller restores the nodes' settings afterwards. */
export async function runBurst(hazards: Hazards, login: Login | undefined): Promise<void> {
  const { world } = hazards;
  const random = world.random.fork('burst');
  const account = new Account(hazards, 'burst');
  const caller = new Caller(account, 'loader', 'leader', login);
  const voters = (await world.untilLeader()).configuration!.voters.map((id) => world.node(id));
  const restart = async (nodes: readonly SimNode[]): Promise<void> => {
    for (const { id } of nodes) world.crash(id);
    await Promise.all(nodes.map(({ id }) => world.startNode(id)));
  };

  const majority = (voters.length >> 1) + 1;
  const count = random.pick([voters.length, voters.length, majority, Math.max(1, voters.length - majority)]);
  const small = random.shuffled(voters).slice(0, count);
  const roomBytes = random.int(...ROOM_BYTES);
  for (const { disk } of small) disk.memory.capacityBytes = disk.memory.usedBytes() + roomBytes;
  account.note(`node ${small.map(({ id }) => id).join(' and ')} had ${roomBytes} free bytes for a bulk load`);
  for (const { id } of voters) world.changeSettings(id, SETTINGS);
  await restart(voters);
  await caller.expect('a put before the load', ({ store }) => store.put('burst/first', ''));
  await load(hazards, caller, random, 2 * roomBytes);

  const leader = world.leader();
  const crashed = random.pick([[], [], voters, leader === undefined ? [] : [leader]]);
  if (crashed.length > 0) account.note(`node ${crashed.map(({ id }) => id).join(' and ')} restarted`);
  await restart(crashed);
  await caller.expect('the delete of the load', ({ store }) => store.deleteRange({ prefix: 'burst/' }));
  if (voters.some(({ config }) => keepsAllHistory(config.node)))
    await caller.expect('a compaction by hand', async ({ store }) => {
      const { revision } = await store.range({ prefix: 'burst/', limit: 1 });
      // An attempt whose answer was lost, or a leader with other settings, may have done it.
      await store.maintenance.compact(revision).catch((error) => {
        if (error.code !== 'COMPACTED') throw error;
      });
    });

  const index = Math.max(...voters.map((node) => partsOf(node).replication.raft.commitIndex));
  const hasRecovered = (node: SimNode): boolean =>
    node.node?.service.status().health === 'ok' &&
    partsOf(node).replication.applier.appliedIndex >= index &&
    node.disk.memory.capacityBytes - node.disk.memory.usedBytes() >= roomBytes / 4;
  if (!(await waitUntil(world, () => voters.every(hasRecovered))))
    account.report('liveness', `node ${voters.find((node) => !hasRecovered(node))?.id} stays full`);
  for (const { disk } of small) disk.memory.makeSpace();
  caller.client.crash();
  hazards.faults.counts['burst'] = 1;
}

async function load({ world }: Hazards, { client }: Caller, random: SeededRandom, maxBytes: number) {
  const value = random.bytes(random.int(...VALUE_BYTES));
  const endMs = world.nowMs + LOAD_MS;
  let leftBytes = maxBytes;
  let count = 0;
  const write = async (): Promise<void> => {
    while (leftBytes > 0 && world.nowMs < endMs) {
      try {
        await client.store.put(`burst/${count++}`, value);
        leftBytes -= value.length;
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        if (error.code === 'NO_SPACE') leftBytes = 0;
        else await client.process.sleep(RETRY_MS);
      }
    }
  };
  await Promise.all(Array.from({ length: Math.ceil(random.int(...IN_FLIGHT_BYTES) / value.length) }, write));
}
