/**
 * Tests a node that starts with addresses other than those in its member record. A single node updates the
 * record. A node with peers logs the mismatch.
 */
import * as assert from 'uvu/assert';
import { AddressReconciler } from '../../src/server/address_reconciler.ts';
import type { Service } from '../../src/service/service.ts';
import type { MemberAddRequest } from '../../src/wire/messages/messages.ts';
import { type ClusterLab, type LabNode, withLab } from '../node/cluster_lab.ts';
import { codeOf, failureOf } from '../support/outcomes.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';

useVirtualTime();

const HOSTS: Readonly<Record<string, readonly string[]>> = {
  memory: ['10.0.0.2', '10.0.0.9'],
  client: ['10.0.0.2'],
};

const reconcilers: AddressReconciler[] = [];

async function start(
  { node }: LabNode,
  addresses: MemberAddRequest,
  leaderWaitMs = 20_000,
): Promise<RecordedLogger> {
  const logger = new RecordedLogger();
  const resolve = async (host: string): Promise<readonly string[]> => HOSTS[host] ?? [host];
  const own = new AddressReconciler({ node, addresses, ports: testPorts, logger, resolve, leaderWaitMs });
  reconcilers.push(own);
  await own.start();
  return logger;
}

async function recordedAddresses(lab: ClusterLab, id: number): Promise<[string, string]> {
  const { members } = await (await lab.leader()).node.service.members();
  const { peerAddress, clientAddress } = members.find((member) => member.id === id)!;
  return [peerAddress, clientAddress];
}

test("updates a single node's member addresses at startup, before any client connects", () =>
  withLab(1, async (lab) => {
    const logger = await start(lab.node(1), { peerAddress: 'new:1', clientAddress: '0.0.0.0:2' });
    assert.equal(await recordedAddresses(lab, 1), ['new:1', '0.0.0.0:2']);
    assert.equal(logger.messagesAt('warn'), []);
    const before = lab.node(1).node.service.status().commitIndex;
    await start(lab.node(1), { peerAddress: 'new:1', clientAddress: '0.0.0.0:2' });
    assert.is(
      lab.node(1).node.service.status().commitIndex,
      before,
      'nothing is written where nothing differs',
    );
  }));

test('a sole voter with learners updates its address and keeps its host when bound to a wildcard', () =>
  withLab(1, async (lab) => {
    await lab.join(lab.node(1));
    await start(lab.node(1), { peerAddress: '0.0.0.0:5', clientAddress: 'client:7' });
    await until(
      async () => (await recordedAddresses(lab, 1)).join() === 'memory:5,client:7',
      'the new record',
    );
  }));

test('only warns, with the command to run, when a cluster member starts on a new address', () =>
  withLab(2, async (lab) => {
    const logger = await start(lab.node(2), { peerAddress: 'memory:22', clientAddress: '10.0.0.3:2' });
    await until(() => logger.messagesAt('warn').length > 0, 'the warning');
    const [warning, ...more] = logger.messagesAt('warn');
    assert.equal(more, []);
    for (const part of [
      'memory:2 ',
      'client:2',
      'member update 2 --peer-advertise memory:22 --advertise 10.0.0.3:2',
    ])
      assert.ok(warning!.includes(part), `${part} in ${warning}`);
    assert.equal(await recordedAddresses(lab, 2), ['memory:2', 'client:2']);
  }));

test('treats host names, spellings and wildcards of the registered address as unchanged', () =>
  withLab(2, async (lab) => {
    const nothingNew: MemberAddRequest[] = [
      { peerAddress: 'MEMORY.:2', clientAddress: 'client:2' },
      { peerAddress: '10.0.0.9:2', clientAddress: '10.0.0.2:2' },
      { peerAddress: '0.0.0.0:2', clientAddress: '[::]:2' },
    ];
    const quiet = await Promise.all(nothingNew.map((addresses) => start(lab.node(2), addresses)));
    for (const logger of quiet) await until(() => logger.lines.length > 0, 'the comparison');
    for (const logger of quiet)
      assert.match(logger.messagesAt('debug')[0]!, /addresses match the member list/);
    const last = await start(lab.node(2), { peerAddress: '0.0.0.0:3', clientAddress: '0.0.0.0:2' });
    await until(() => last.messagesAt('warn').length > 0, 'the warning about the port');
    assert.match(last.messagesAt('warn')[0]!, /--peer-advertise memory:3 --advertise client:2/);
  }));

test('logs the registered peer address when no leader can reach the node', () =>
  withLab(2, async (lab) => {
    const other = await lab.leader();
    const { id } = lab.follower(other);
    lab.crash(other.id);
    await until(() => lab.node(id).node.service.status().leader === 0, 'the loss to be noticed');
    const same = await start(
      lab.node(id),
      { peerAddress: `memory:${id}`, clientAddress: `client:${id}` },
      50,
    );
    const moved = await start(lab.node(id), { peerAddress: 'moved:1', clientAddress: `client:${id}` }, 50);
    await until(
      () => same.messagesAt('warn').length + moved.messagesAt('warn').length === 2,
      'both warnings',
    );
    assert.match(
      same.messagesAt('warn')[0]!,
      new RegExp(`no leader has contacted this node .* at memory:${id}`),
    );
    assert.match(
      moved.messagesAt('warn')[0]!,
      /member update . --peer-advertise moved:1 .*restart it at the old address/,
    );
  }));

test("gives a joining member a real host for the first one's wildcard, or names the options to set", () =>
  withLab(1, async (lab) => {
    const { service } = lab.node(1).node;
    await start(lab.node(1), { peerAddress: '0.0.0.0:1', clientAddress: '[::]:2' });
    const told = (await service.members({ reachedAt: '10.0.0.1' })).members[0];
    assert.equal([told?.peerAddress, told?.clientAddress], ['10.0.0.1:1', '10.0.0.1:2']);
    const second = { peerAddress: '10.0.0.2:1', clientAddress: '10.0.0.2:2' };
    const refusal = await failureOf(service.memberAdd(second));
    assert.is(refusal.code, 'INVALID_ARGUMENT');
    assert.match(refusal.message, /0\.0\.0\.0:1.*server\.peerAdvertise and server\.clientAdvertise/);
    assert.is(await codeOf(service.memberAdd({ ...second, peerAddress: '[::]:1' })), 'INVALID_ARGUMENT');
    await service.memberAdd(second, { reachedAt: '::ffff:10.0.0.1' });
    assert.equal(await recordedAddresses(lab, 1), ['10.0.0.1:1', '10.0.0.1:2']);
    assert.is(await codeOf(service.memberUpdate(2, '0.0.0.0:1')), 'INVALID_ARGUMENT');
  }));

test("updates both member addresses at once, and moves a defaulted client address with the peer's", () =>
  withLab(1, async (lab) => {
    const service: Service = lab.node(1).node.service;
    // Add the member as an etcd client would, with only one address.
    const { id } = await service.memberAdd({ peerAddress: 'a:1', clientAddress: 'a:1' });
    await service.memberUpdate(id, 'a:2');
    assert.equal(await recordedAddresses(lab, id), ['a:2', 'a:2']);
    await service.memberUpdate(id, { peerAddress: 'b:1', clientAddress: 'b:2' });
    assert.equal(await recordedAddresses(lab, id), ['b:1', 'b:2']);
    await service.memberUpdate(id, { clientAddress: 'c:2' });
    await service.memberUpdate(id, 'c:1');
    assert.equal(await recordedAddresses(lab, id), ['c:1', 'c:2']);
    assert.is(await codeOf(service.memberUpdate(id, { clientAddress: 'nowhere' })), 'INVALID_ARGUMENT');
  }));

test('forwards an update of one or both member addresses from a follower to the leader', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const asked = lab.follower(leader);
    const third = [1, 2, 3].find((id) => id !== leader.id && id !== asked.id)!;
    const service: Service = asked.node.service;
    await service.memberUpdate(third, { clientAddress: 'c:1' });
    assert.equal(await recordedAddresses(lab, third), [`memory:${third}`, 'c:1']);
    await service.memberUpdate(third, { peerAddress: 'p:1', clientAddress: 'c:2' });
    assert.equal(await recordedAddresses(lab, third), ['p:1', 'c:2']);
    assert.is(await codeOf(service.memberUpdate(9, { clientAddress: 'c:1' })), 'MEMBER_NOT_FOUND');
  }));

test.after(() => {
  for (const own of reconcilers) own.stop();
});

test.run();
