/**
 * Tests that acknowledged writes survive lower limits after a restart or on other nodes. A node still rejects
 * requests from its own callers that exceed its limits.
 */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { type ConfigInput, parseConfig } from '../../src/foundation/settings/config.ts';
import { encodeState } from '../../src/wire/state_codec.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, LAB_CONFIG, type LabNode } from './cluster_lab.ts';
import { assertSameState } from './state_dump.ts';

useVirtualTime();

const KIB = 1024;

const LOWEST_LIMITS = {
  maxKeyBytes: 8,
  maxValueBytes: 100,
  maxCommandBytes: 2 * KIB,
  maxTxnOperations: 2,
  maxTxnDepth: 0,
  maxDeleteRangeKeys: 3,
  maxSessions: 1,
  sessionIdleMs: 1_000,
  maxSessionResults: 1,
  maxUsers: 1,
  maxRoles: 1,
  maxRolesPerUser: 1,
  maxGrantsPerRole: 1,
  maxAuthBytes: KIB,
  maxLeases: 1,
  maxLeaseKeys: 1,
  minLeaseTtlMs: 3_600_000,
} satisfies ConfigInput['limits'];

/** Sets the limits for nodes started after this call. */
function setLimits(lab: ClusterLab, limits: ConfigInput['limits']): void {
  const settings: { config: ClusterLab['config'] } = lab;
  settings.config = parseConfig({ ...LAB_CONFIG, limits });
}

/** Writes data that exceeds each of the lowest limits. */
async function fill({ store, node }: LabNode): Promise<void> {
  await store.put('k'.repeat(100), 'v'.repeat(5_000));
  await store.batch(
    Array.from({ length: 20 }, (_, i) => ({ type: 'put', key: `many/${i}`, value: 'v'.repeat(500) })),
  );
  await store.txn({
    compare: [{ prefix: 'many/', version: 1 }],
    then: [
      { type: 'range', prefix: 'many/' },
      { type: 'txn', compare: [], then: [{ type: 'deleteRange', prefix: 'many/1', prevKv: true }] },
    ],
  });
  for (let id = 1n; id <= 3n; id++) await store.leases.grant({ id, ttlMs: 60_000 });
  for (const key of ['a', 'b', 'c']) await store.put(`leased/${key}`, 'x', { lease: 2n });
  await store.leases.revoke(3n);
  const { auth } = store;
  for (const name of ['ann', 'bob', 'cid']) {
    await auth.addUser(name, undefined);
    await auth.addRole(name);
    await auth.grant(name, 'read', { key: 'k'.repeat(500) });
    await auth.grantRole('ann', name);
  }
  const openSession = Uint8Array.of(1, 3);
  for (let i = 0; i < 5; i++) assert.is((await node.service.write(openSession)).type, 'session');
}

/** Returns the state machine's encoded state, excluding the keys. */
function stateOf({ node }: LabNode): Uint8Array {
  return encodeState(node.parts.storage.stateMachine.captureState());
}

async function keysOf({ store }: LabNode): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key, value, modRevision, lease } of store.scan())
    keys.push(`${Buffer.from(key)} ${value.length} ${modRevision} ${lease}`);
  return keys;
}

/** Asserts that oversized requests are rejected. Call it after `fill`, with limits at or near the lowest. */
async function assertLimitsEnforced(store: Store): Promise<void> {
  const put = (key: string) => ({ type: 'put', key, value: '' }) as const;
  assert.is(await codeOf(store.put('k'.repeat(9), '')), 'KEY_TOO_LARGE');
  assert.is(await codeOf(store.put('k', 'v'.repeat(101))), 'VALUE_TOO_LARGE');
  assert.is(await codeOf(store.batch([put('x'), put('y'), put('z')])), 'TOO_MANY_OPERATIONS');
  assert.is(
    await codeOf(store.txn({ then: [{ type: 'deleteRange', prefix: 'many/' }] })),
    'REQUEST_TOO_LARGE',
  );
  assert.is(await codeOf(store.txn({ then: [{ type: 'range', prefix: 'many/' }] })), 'REQUEST_TOO_LARGE');
  assert.is(await codeOf(store.put('x', '', { lease: 2n })), 'LEASE_FULL');
  assert.is(await codeOf(store.leases.grant({ ttlMs: 60_000 })), 'OVERLOADED');
  assert.is(await codeOf(store.auth.addUser('dan', undefined)), 'REQUEST_TOO_LARGE');
  assert.is(await codeOf(store.auth.addRole('dan')), 'REQUEST_TOO_LARGE');
}

test('keeps existing data and rejects new excess when restarted with lower limits', async () => {
  await using lab = await ClusterLab.start(1);
  const before = await lab.leader();
  await fill(before);
  const [keys, state] = [await keysOf(before), stateOf(before)];
  await lab.stopNode(1);

  setLimits(lab, LOWEST_LIMITS);
  const { node, store } = await lab.startNode(1);
  await node.whenApplied(20_000);
  assert.equal(await keysOf(lab.node(1)), keys);
  assert.equal(stateOf(lab.node(1)), state);
  await assertLimitsEnforced(store);
  assert.equal(await keysOf(lab.node(1)), keys);

  // The flushed state survives a restart as well.
  await lab.stopNode(1);
  await lab.startNode(1);
  await lab.node(1).node.whenApplied(20_000);
  assert.equal(await keysOf(lab.node(1)), keys);
});

test("applies the leader's limits on every node when the nodes have different limits", async () => {
  await using lab = ClusterLab.create(3, {}, 1);
  const settings = [
    {},
    LOWEST_LIMITS,
    { ...LOWEST_LIMITS, maxDeleteRangeKeys: 5, maxLeaseKeys: 2, maxSessions: 3 },
  ];
  for (const [at, limits] of settings.entries()) {
    setLimits(lab, limits);
    await lab.startNode(at + 1);
  }
  for (const id of [1, 2, 3]) {
    await until(async () => {
      const leader = await lab.leader();
      if (leader.id !== id) await leader.node.service.moveLeader(id).catch(() => 0);
      return leader.id === id;
    }, `node ${id} to lead`);
    const leader = lab.node(id);
    if (id === 1) await fill(leader);
    else await assertLimitsEnforced(leader.store);
    await assertSameState(lab, [1, 2, 3]);
    assert.equal(stateOf(lab.node(2)), stateOf(lab.node(1)));
    assert.equal(stateOf(lab.node(3)), stateOf(lab.node(1)));
  }
});

test.run();
