/**
 * Tests leases on a running cluster: expiry, keep-alives through any node, lease queries and leader changes.
 */

import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import type { CommandResult } from '../../src/kv/model/command.ts';
import { userKey } from '../../src/kv/model/keyspace.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../src/wire/commands/operation_codec.ts';
import { put } from '../kv/commands.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, LAB_CONFIG, type LabNode } from './cluster_lab.ts';

useVirtualTime();

const LEASES_CONFIG = { ...LAB_CONFIG, limits: { minLeaseTtlMs: 50 } };

async function grant({ node }: LabNode, ttlMs: number, lease = 0n): Promise<bigint> {
  const result = await node.service.write(
    encodeCommand({ type: 'leaseGrant', id: NO_WRITE_ID, lease, ttlMs }),
  );
  assert.is(
    result.type,
    'lease',
    JSON.stringify(result, (_, value) => String(value)),
  );
  return (result as Extract<CommandResult, { type: 'lease' }>).lease;
}

async function attach({ node }: LabNode, name: string, lease: bigint): Promise<void> {
  const operation = put(name, 'v', { lease });
  const result = await node.service.write(encodeCommand({ type: 'write', id: NO_WRITE_ID, operation }));
  assert.is(result.type, 'put');
}

test('reports no TTL when a keep-alive races with an earlier revocation of its lease', async () => {
  await using lab = await ClusterLab.start(3, LEASES_CONFIG);
  const leader = await lab.leader();
  for (const { node } of [leader, lab.follower(leader)]) {
    const lease = await grant(leader, 60_000);
    const [, { ttlMs }] = await Promise.all([
      leader.node.service.write(encodeCommand({ type: 'leaseRevoke', id: NO_WRITE_ID, lease })),
      node.service.leases.keepAlive(lease),
    ]);
    assert.is(ttlMs, 0);
  }
});

test('expires a lease with its keys unless it is kept alive, also through a follower', async () => {
  await using lab = await ClusterLab.start(3, LEASES_CONFIG);
  const leader = await lab.leader();
  const follower = lab.follower(leader);
  const began = testPorts.clock.wallMs();
  const short = await grant(leader, 400);
  const kept = await grant(follower, 400);
  for (let i = 0; i < 3; i++) await attach(follower, `short/${i}`, short);
  await attach(leader, 'kept', kept);
  let stop = false;
  const keeping = (async () => {
    for (let at = 0; !stop; at++) {
      const { service } = (at % 2 === 0 ? leader : follower).node;
      assert.is((await service.leases.keepAlive(kept)).ttlMs, 400);
      await sleep(60);
    }
  })();
  const states = await follower.node.service.leases.timeToLive(short, true);
  assert.is(states.ttlMs, 400);
  assert.ok(states.remainingMs >= 0 && states.remainingMs <= 400);
  assert.equal(
    states.keys.map((key) => text(userKey(key))),
    ['short/0', 'short/1', 'short/2'],
  );
  assert.equal([...(await follower.node.service.leases.list()).leases], [short, kept]);
  await until(async () => (await leader.store.get('short/2')) === undefined, 'the lease to end');
  assert.ok(testPorts.clock.wallMs() - began >= 390, 'not before its time');
  assert.is(await follower.store.get('short/0'), undefined);
  const end = began + 2_000;
  await until(() => testPorts.clock.wallMs() > end, 'some time to pass');
  assert.is(text(await follower.store.get('kept')), 'v');
  stop = true;
  await keeping;
  assert.equal(await follower.node.service.leases.timeToLive(short, true), {
    revision: leader.node.service.status().revision,
    lease: short,
    ttlMs: 0,
    remainingMs: -1,
    keys: [],
  });
  assert.is((await follower.node.service.leases.keepAlive(short)).ttlMs, 0);
  await until(async () => (await leader.store.get('kept')) === undefined, 'the other lease to end');
  assert.equal([...(await follower.node.service.leases.list()).leases], []);
});

test('keeps lease renewals and still expires leases when the leader dies', async () => {
  await using lab = await ClusterLab.start(3, LEASES_CONFIG);
  const first = await lab.leader();
  const long = await grant(first, 60_000);
  const short = await grant(first, 500);
  await attach(first, 'long', long);
  await attach(first, 'short', short);
  await first.node.service.leases.keepAlive(long);
  lab.crash(first.id);
  const next = await lab.leader();
  const { remainingMs } = await next.node.service.leases.timeToLive(long, false);
  assert.ok(remainingMs > 50_000 && remainingMs < 60_000, `goes on, not anew: ${remainingMs}`);
  await until(async () => (await next.store.get('short')) === undefined, 'the short lease to end');
  assert.is(text(await next.store.get('long')), 'v');
});

test('restores a lease and its keys from the tables and the log after a restart', async () => {
  await using lab = await ClusterLab.start(1, LEASES_CONFIG);
  const node = await lab.leader();
  const lease = await grant(node, 60_000, 0x1234n);
  for (let i = 0; i < 50; i++) await attach(node, `k${i}`, lease);
  await node.node.parts.replication.readyLoop.propose(
    encodeCommand({ type: 'leaseRenew', leases: [lease] }),
    Number.MAX_SAFE_INTEGER,
  );
  const { engine, stateMachine } = node.node.parts.storage;
  const { applier } = node.node.parts.replication;
  await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
  await grant(node, 60_000, 0x1235n);
  const before = stateMachine.leases.get(lease)?.expiresAtMs;
  await lab.nodes.get(node.id)?.node.stop();
  const again = await lab.startNode(node.id);
  await lab.leader();
  assert.is(again.node.parts.storage.stateMachine.leases.get(lease)?.expiresAtMs, before);
  const answer = await again.node.service.leases.timeToLive(lease, true);
  assert.is(answer.keys.length, 50);
  await again.node.service.write(encodeCommand({ type: 'leaseRevoke', id: NO_WRITE_ID, lease }));
  assert.is(await again.store.get('k0'), undefined, 'keys that are only in the tree go, too');
  assert.equal([...(await again.node.service.leases.list()).leases], [0x1235n]);
});

test('reports an unknown lease and rejects an invalid lease id', async () => {
  await using lab = await ClusterLab.start(1, LEASES_CONFIG);
  const { node } = await lab.leader();
  const revoked = await node.service.write(
    encodeCommand({ type: 'leaseRevoke', id: NO_WRITE_ID, lease: 5n }),
  );
  assert.is(revoked.type === 'failed' && revoked.code, 'LEASE_NOT_FOUND');
  for (const lease of [0n, 2n ** 63n]) {
    const code = await node.service.leases.keepAlive(lease).then(
      () => 'fine',
      (error: KvError) => error.code,
    );
    assert.is(code, 'INVALID_ARGUMENT');
  }
  assert.is((await node.service.leases.keepAlive(6n)).ttlMs, 0);
});

test.run();
