/** Tests the first use of a new feature while a member is absent. */
import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { writeChecksummedJson } from '../../src/node/directory/checksummed_json.ts';
import { SUPPORTED_LEVEL } from '../../src/node/upgrade/features.ts';
import { encodeJson } from '../../src/wire/peer_codec.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, putWithRetry, withLab } from './cluster_lab.ts';

useVirtualTime();

/** Long enough for every node to query its peers. */
const QUERY_MS = 3_000;
const keepTtl = ({ store }: LabNode) => codeOf(store.put('key', 'value', { keepTtl: true }));

/** Cuts the power of all nodes, starts some again, and returns a follower. */
async function comeBack(lab: ClusterLab, ids: readonly number[]): Promise<LabNode> {
  for (const id of [...lab.nodes.keys()]) lab.crash(id);
  for (const id of ids) await lab.startNode(id);
  return lab.follower(await lab.leader());
}

const backdate = (lab: ClusterLab, id: number, release: string, firstLevel: number) =>
  writeChecksummedJson(lab.disks.get(id)!, `node-${id}`, 'release.json', { release, firstLevel });

/** Runs two of three initial members. The third has never started. */
async function withTwoOfThree(config: ConfigInput, work: (lab: ClusterLab) => Promise<void>): Promise<void> {
  const lab = ClusterLab.create(3, { ...config, membership: { bootstrapWithMajority: true } }, 1);
  try {
    await comeBack(lab, [1, 2]);
    await work(lab);
  } finally {
    await lab.stop();
  }
}

test('enables every feature when a new cluster comes back with two of three nodes', () =>
  withLab(3, async (lab) => {
    const follower = await comeBack(lab, [1, 2]);
    assert.is((await follower.store.put('first', 'write')).revision, 2);
    const { heldBack, waitingFor } = await follower.node.features.status();
    assert.equal([heldBack, waitingFor], [[], '']);
    assert.is(await keepTtl(follower), 'fine');
    await follower.node.features.require('tokenRotation');
    assert.is(await follower.node.features.finish(), SUPPORTED_LEVEL);
    assert.ok(await (await lab.startNode(3)).store.get('key'));
  }));

test('enables a feature when an initial member has never started', () =>
  withTwoOfThree({}, async (lab) => assert.is(await keepTtl(lab.node(1)), 'fine')));

test('waits for an absent member when upgrades are finished manually', () =>
  withTwoOfThree({ upgrade: { finish: 'manual' } }, async (lab) => {
    assert.is(await keepTtl(lab.node(1)), 'UNSUPPORTED');
    assert.is(await codeOf(lab.node(1).node.features.finish()), 'UNAVAILABLE');
  }));

for (const nodes of [1, 3])
  test(`enables a feature when a member was added to ${nodes} and has not started`, () =>
    withLab(nodes, async (lab) => {
      const leader = await lab.leader();
      await leader.node.service.memberAdd({ peerAddress: 'memory:9', clientAddress: 'client:9' });
      assert.is(await keepTtl(leader), 'fine');
    }));

test('enables a feature when the leader fails during its first use', () =>
  withLab(3, async (lab) => {
    await putWithRetry(lab, 'old', 'data');
    const leader = await lab.leader();
    const outcome = keepTtl(lab.follower(leader));
    lab.crash(leader.id);
    assert.is(await outcome, 'fine');
  }));

test('reports a full disk, not an upgrade, when it prevents the first use of a feature', () =>
  withLab(3, async (lab) => {
    await putWithRetry(lab, 'old', 'data');
    const leader = await lab.leader();
    lab.disks.get(leader.id)!.takeSpace();
    assert.is(await keepTtl(leader), 'NO_SPACE');
    assert.is(await codeOf(leader.store.increment('n')), 'NO_SPACE');
    lab.disks.get(leader.id)!.makeSpace();
    assert.is(await keepTtl(leader), 'fine');
  }));

test('enables only the features of 0.5.0 when that release created the cluster and a member is absent', () =>
  withLab(3, async (lab) => {
    await putWithRetry(lab, 'old', 'data');
    await sleep(QUERY_MS);
    for (const id of [1, 2, 3]) await backdate(lab, id, '0.5.0', 4);
    const { features } = (await comeBack(lab, [1, 2])).node;
    await features.require('tokenRotation');
    assert.is(await codeOf(features.require('customTransports')), 'UNAVAILABLE');
    assert.is(await codeOf(features.finish()), 'UNAVAILABLE');
  }));

test('waits for an absent member of an older release, even when no node that saw it is left', () =>
  withLab(3, async (lab) => {
    await putWithRetry(lab, 'old', 'data');
    await sleep(QUERY_MS);
    await backdate(lab, 3, '0.2.0', 1);
    await comeBack(lab, [1, 2, 3]);
    await sleep(QUERY_MS);
    assert.is(await keepTtl(await comeBack(lab, [1, 2])), 'UNSUPPORTED');
    for (const id of [4, 5]) {
      await lab.join(lab.node(1));
      await sleep(QUERY_MS);
      await lab.node(1).node.service.memberPromote(id);
    }
    const { service } = lab.node(4).node;
    await service.moveLeader(4);
    for (const id of [1, 2]) await service.memberRemove(id);
    assert.is(await keepTtl(await comeBack(lab, [4, 5])), 'UNSUPPORTED');
  }));

test('sends no entry to a member that was absent for a raise until it reports a release with that level', () =>
  withTwoOfThree({}, async (lab) => {
    assert.is(await keepTtl(lab.node(1)), 'fine');
    await comeBack(lab, [1, 2]);
    const { features, parts } = (await lab.startNode(3)).node;
    const { answer } = features;
    features.answer = async () => {
      await sleep(800);
      return encodeJson({ upgrade: { release: '0.2.0', level: 1, firstLevel: 1 } });
    };
    await sleep(4 * QUERY_MS);
    assert.is(parts.storage.log.lastIndex(), 0);
    features.answer = answer;
    await until(() => parts.storage.stateMachine.revision > 1, 'the upgraded member to catch up');
  }));

test.run();
