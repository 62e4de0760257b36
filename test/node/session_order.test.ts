/** Tests that no write of a session overtakes an earlier one that its client is going to send again. */
import * as assert from 'uvu/assert';
import type { Command } from '../../src/kv/model/command.ts';
import { MemberStore } from '../../src/server/member_store.ts';
import { callerOf } from '../../src/service/caller.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { decodeRequest, FRAME_REQUEST, PEER_WRITE } from '../../src/wire/peer_codec.ts';
import { put, write } from '../kv/commands.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, type LabNode } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const CONFIG = {
  limits: { maxValueBytes: 256 * KIB, maxCommandBytes: 512 * KIB },
  node: { maxPendingBytes: 1024 * KIB },
};
const LARGE = 'x'.repeat(250 * KIB);

interface WriteOptions {
  readonly value?: string;
  readonly acknowledgedBelow?: number;
  readonly timeoutMs?: number;
}

/** Opens a session, and returns a function that sends a write on one connection and resolves to its code. */
async function connectTo({ node }: LabNode) {
  const caller = callerOf('kvorum', {});
  const send = async (command: Command, timeoutMs?: number) =>
    node.service.write(encodeCommand(command), { caller, timeoutMs });
  const opened = await send({ type: 'openSession' });
  const session = opened.type === 'session' ? opened.session : 0;
  return (sequence: number, { value = '', acknowledgedBelow = 1, timeoutMs }: WriteOptions = {}) =>
    codeOf(send(write(put(`key ${sequence}`, value), { session, sequence, acknowledgedBelow }), timeoutMs));
}

function inCluster(
  title: string,
  work: (lab: ClusterLab, leader: LabNode, follower: LabNode) => Promise<void>,
) {
  test(title, async () => {
    const lab = await ClusterLab.start(3, CONFIG);
    const leader = await lab.leader();
    await work(lab, leader, lab.follower(leader)).finally(() => lab.stop());
  });
}

/** Runs `work` while the leader is handing over, and waits for the next leader. */
async function duringHandover<T>(lab: ClusterLab, leader: LabNode, work: () => Promise<T>): Promise<T> {
  const { id } = lab.follower(leader);
  const { raft } = leader.node.parts.replication;
  lab.network.setLink(leader.id, id, { delayMs: 50 });
  assert.ok(raft.transferLeadership(id));
  const result = await work();
  await until(() => raft.leader === id, 'the next leader');
  return result;
}

async function refuseFirst(lab: ClusterLab, leader: LabNode) {
  const send = await connectTo(leader);
  assert.is(await duringHandover(lab, leader, () => send(1)), 'NO_LEADER');
  return send;
}

inCluster('refuses the writes after a refused one until that comes again', async (lab, leader) => {
  const send = await refuseFirst(lab, leader);
  assert.match(await send(2), /^NOT?_LEADER$/);
  assert.match(await send(3), /^NOT?_LEADER$/);
  assert.is(await leader.store.get('key 2'), undefined);
  assert.is(await (await connectTo(leader))(2), 'fine', 'another session is not concerned');
  assert.equal(await Promise.all([send(1), send(2), send(3)]), ['fine', 'fine', 'fine']);
});

inCluster('takes a write whose client no longer awaits the refused ones', async (lab, leader) => {
  const send = await refuseFirst(lab, leader);
  assert.is.not(await send(2), 'fine');
  assert.is(await send(3, { acknowledgedBelow: 3 }), 'fine');
});

inCluster('takes the unchanged retry of a write when the refused one never comes', async (lab, leader) => {
  const send = await refuseFirst(lab, leader);
  assert.is.not(await send(2), 'fine');
  assert.is(await send(2), 'fine');
  assert.is(await send(3), 'fine');
});

inCluster(
  'lets no new write pass refused retries, when the first has succeeded elsewhere',
  async (lab, leader) => {
    const send = await refuseFirst(lab, leader);
    // Write 2 was made while write 1 was pending, and write 3 after its success.
    assert.equal(await Promise.all([send(2), send(3, { acknowledgedBelow: 2 })]), ['NO_LEADER', 'NO_LEADER']);
    assert.is(await send(4, { acknowledgedBelow: 4 }), 'fine');
  },
);

for (const where of ['leader', 'follower'] as const) {
  inCluster(
    `refuses a small write after a large one that did not fit, on a ${where}`,
    async (_, leader, follower) => {
      const send = await connectTo({ leader, follower }[where]);
      // Only the leader is full, so that it is the one that refuses a forwarded write.
      const filling = [1, 2, 3, 4].map((at) => leader.store.put(`filler ${at}`, LARGE));
      assert.equal(await Promise.all([send(1, { value: LARGE }), send(2)]), ['OVERLOADED', 'OVERLOADED']);
      await Promise.all(filling);
      assert.is(await leader.store.get('key 2'), undefined);
    },
  );

  inCluster(
    `takes the writes after those that fail for good or are skipped, on a ${where}`,
    async (_, leader, follower) => {
      const send = await connectTo({ leader, follower }[where]);
      const codes = await Promise.all([send(1), send(2, { value: LARGE + LARGE }), send(3), send(9)]);
      assert.equal(codes, ['fine', 'VALUE_TOO_LARGE', 'fine', 'fine']);
    },
  );
}

for (const [form, expected] of [
  ['a field', { distance: 1, mark: 0 }],
  ['the id, as for release 0.9.0', { distance: undefined, mark: 2 }],
] as const)
  inCluster(
    `refuses a forwarded write when the link has lost the one before it, with the order in ${form}`,
    async (lab, leader, follower) => {
      const send = await connectTo(follower);
      await follower.node.features.status();
      // A follower takes a peer whose level it does not know for one of 0.9.0.
      if (expected.mark > 0) follower.node.features.onDisconnect(leader.id);
      const transmit = lab.network.transmit.bind(lab.network);
      lab.network.transmit = (from, target, payload) =>
        payload[0] !== FRAME_REQUEST && transmit(from, target, payload);
      const lost = send(1, { timeoutMs: 500 });
      const orders: object[] = [];
      lab.network.transmit = (from, target, payload) => {
        const request = payload[0] === FRAME_REQUEST ? decodeRequest(payload) : undefined;
        if (request?.operation === PEER_WRITE)
          orders.push({ distance: request.distance, mark: Math.floor(request.id / 2 ** 49) });
        return transmit(from, target, payload);
      };
      assert.equal(await Promise.all([lost, send(2)]), ['TIMEOUT', 'UNAVAILABLE']);
      assert.equal(orders, [expected]);
      assert.is(await leader.store.get('key 2'), undefined);
      assert.equal(await Promise.all([send(1), send(2)]), ['fine', 'fine']);
    },
  );

inCluster(
  'forwards no write to a new leader while an earlier one is with the old',
  async (lab, leader, follower) => {
    const send = await connectTo(follower);
    lab.sleep(leader.id);
    const first = send(1, { timeoutMs: 10_000 });
    await until(() => ![0, leader.id].includes(follower.node.service.summary().leader), 'a new leader');
    assert.is(await send(2), 'NO_LEADER');
    assert.is(await first, 'TIMEOUT');
  },
);

inCluster("keeps the order of a member's own puts while authentication is enabled", async (lab, leader) => {
  const { store, node, ports } = leader;
  await store.auth.addUser('root', 'password');
  await store.auth.grantRole('root', 'root');
  const options = { service: node.service, config: lab.config, ports, tracer: undefined, strict: undefined };
  const member = new MemberStore({ ...options, ended: new Promise(() => undefined) });
  await member.store.put('key', '');
  for (const id of lab.nodes.keys())
    if (id !== leader.id) lab.network.setLink(leader.id, id, { delayMs: 20 });
  const enabling = store.auth.enable();
  const puts = [];
  for (let left = 200; left > 0; left--, await sleep(1)) puts.push(member.store.put('key', ''));
  const revisions = (await Promise.all(puts)).map(({ revision }) => revision);
  await enabling;
  await member.close();
  assert.equal(
    revisions,
    revisions.toSorted((a, b) => a - b),
  );
});

inCluster('writes for a client of REST in the middle of a handover', async (lab, leader) => {
  const command = encodeCommand(write(put('key', '')));
  const writeTo = ({ node }: LabNode) =>
    codeOf(async () => node.service.write(command, { caller: callerOf('rest', {}) }));
  const codes = await duringHandover(lab, leader, () => Promise.all([...lab.nodes.values()].map(writeTo)));
  assert.equal(codes, ['fine', 'fine', 'fine']);
});

test.run();
