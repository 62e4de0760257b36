/**
 * Tests that a new feature is used only once every member supports it. test/releases/rolling.slow.test.ts
 * tests the same with real 0.1.0 nodes.
 */
import * as assert from 'uvu/assert';
import type { KvorumNode } from '../../src/node/node.ts';
import { FEATURES, levelSetBy, MARKED_LEVEL, SUPPORTED_LEVEL } from '../../src/node/upgrade/features.ts';
import { INTERNAL_IDENTITY } from '../../src/service/identity.ts';
import { actionGrant } from '../../src/wire/commands/actions.ts';
import { encodeJson } from '../../src/wire/peer_codec.ts';
import { text } from '../support/bytes.ts';
import { codeOf, failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { pending, until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, withLab } from './cluster_lab.ts';

useVirtualTime();

/** Shortens the five seconds for which a rejection stays in effect to half a second. */
const SPEEDUP = 10;

const grant = (node: KvorumNode) =>
  node.service.auth.change(
    { type: 'roleGrant', role: 'keepers', grant: actionGrant('members') },
    { identity: INTERNAL_IDENTITY },
  );

/** Restarts a node without release.json, which release 0.1.0 does not write. */
async function restartWithoutReleaseFile(lab: ClusterLab, id: number) {
  await lab.stopNode(id);
  await lab.disks.get(id)!.remove(`node-${id}/release.json`);
  await lab.startNode(id);
}

/**
 * Makes a node answer feature queries with its status, as release 0.1.0 does. Returns a function that undoes
 * this.
 */
function answerAsRelease010({ node }: LabNode): () => void {
  const { answer } = node.features;
  node.features.answer = async () => encodeJson({ id: 1, version: '0.1.0' });
  return () => {
    node.features.answer = answer;
  };
}

test('enables new features in a new cluster on first use and writes nothing earlier', () =>
  withLab(3, async (lab) => {
    const leader = await lab.leader();
    const { node } = lab.follower(leader);
    await node.service.auth.change({ type: 'roleAdd', role: 'keepers' });
    const before = (await leader.store.put('a', '1')).revision;
    assert.is(before, 2, 'the first write of a user');
    assert.is((await node.features.status()).waitingFor, '');
    await grant(node);
    const { level, knownLevel, heldBack, members } = await node.features.status();
    assert.equal([level, knownLevel, heldBack], [MARKED_LEVEL, SUPPORTED_LEVEL, []]);
    assert.equal(
      members.map(({ id, release }) => [id, release]),
      [1, 2, 3].map((id) => [id, 'test']),
    );
    assert.is((await leader.store.put('a', '2')).revision, before + 2, 'one revision for the level');
    const keys = [];
    for await (const { key } of leader.store.scan({ prefix: '' })) keys.push(text(key));
    assert.equal(keys, ['a'], 'nobody sees the level');
  }));

test('keeps new features off until an upgrade is finished, and names members on an old release', () =>
  withLab(3, async (lab) => {
    for (const id of [1, 2, 3]) await restartWithoutReleaseFile(lab, id);
    const leader = await lab.leader();
    const old = lab.follower(leader);
    const { node } = [...lab.nodes.values()].find((one) => one !== leader && one !== old)!;
    await node.service.auth.change({ type: 'roleAdd', role: 'keepers' });
    const upgrade = answerAsRelease010(old);
    for (const use of [() => grant(node), () => node.features.finish()]) {
      const error = await failureOf(use());
      assert.is(error.code, 'UNSUPPORTED');
      assert.match(error.message, `node ${old.id} (memory:${old.id}) runs 0.1.0`);
      assert.match(error.message, 'kvorum upgrade finish');
    }
    upgrade();
    assert.match((await failureOf(grant(node))).message, 'run "kvorum upgrade finish"');
    const status = await node.features.status();
    assert.equal([status.level, status.heldBack.length], [0, Object.keys(FEATURES).length]);
    assert.match(status.waitingFor, 'run "kvorum upgrade finish"');

    assert.is(await node.features.finish(), SUPPORTED_LEVEL);
    assert.is(await codeOf(() => grant(node)), 'fine');
    await until(
      async () => (await old.node.features.status()).level === SUPPORTED_LEVEL,
      'the level at every member',
    );
  }));

test('rejects a member on an old release after the cluster upgrade is finished', async () => {
  const lab = await ClusterLab.start(3, {}, new Map(), SPEEDUP);
  try {
    const leader = await lab.leader();
    await leader.node.features.finish();
    const late = lab.follower(leader);
    const upgrade = answerAsRelease010(late);
    // Simulate a restart of the member.
    for (const { id, node } of lab.nodes.values()) if (id !== late.id) node.features.onDisconnect(late.id);
    await until(() => late.node.service.status().leader === 0, 'the member to lose its leader');
    const { revision } = await leader.store.put('a', 'x');
    const isThere = async () =>
      (await late.store.getEntry('a', { level: 'eventual' }))?.modRevision === revision;
    assert.not(await isThere(), 'nothing is replicated to it');
    upgrade();
    await until(isThere, 'the member to be admitted');
  } finally {
    await lab.stop();
  }
});

test('raises the level only once when a new leader has not yet applied the raise of an earlier one', () =>
  withLab(3, async (lab) => {
    const old = await lab.leader();
    const next = lab.follower(old);
    const { applier, log, raft } = next.node.parts.replication;
    await next.store.get('a');
    await applier.pause();
    await old.node.features.finish();
    await until(() => log.lastIndex() === old.node.parts.storage.log.lastIndex(), 'the raise');
    const raisedAt = log.lastIndex();
    await old.node.service.moveLeader(next.id);
    await until(() => raft.role === 'leader', 'the new leader');
    const required = next.node.features.require('actionRights');
    assert.ok(await pending(required));
    applier.resume();
    await required;
    assert.is(levelSetBy(log.entries(raisedAt + 1, log.lastIndex() + 1, 1 << 20)), 0, 'a second raise');
  }));

test.run();
