/**
 * Tests leases, locks and elections of the public store on real in-process nodes: contention, lease loss and
 * leader changes.
 */

import * as assert from 'uvu/assert';
import type { ElectionLeader, Lock } from '../../src/client/types/lease_types.ts';
import { type ErrorCode, KvError } from '../../src/foundation/errors.ts';
import { ClusterLab, LAB_CONFIG } from '../node/cluster_lab.ts';
import { text } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { pending, sleep, until } from '../support/waiting.ts';

useVirtualTime();

const CONFIG = { ...LAB_CONFIG, limits: { minLeaseTtlMs: 50 } };

async function withLab(run: (lab: ClusterLab) => Promise<void>, nodes = 1): Promise<void> {
  await using lab = await ClusterLab.start(nodes, CONFIG);
  await run(lab);
}

function abortCodeOf(signal: AbortSignal): ErrorCode | undefined {
  return signal.reason instanceof KvError ? signal.reason.code : undefined;
}

test('grants a lease, attaches keys, reports its TTL and revokes it with its keys', async () => {
  await withLab(async (lab) => {
    const { store } = await lab.leader();
    const lease = await store.leases.grant({ ttlMs: 60_000 });
    assert.is(lease.ttlMs, 60_000);
    assert.is((await store.leases.grant({ ttlMs: 1, id: -5n })).ttlMs, 50, 'raised to the least');
    await store.put('a', '1', { lease: lease.id });
    await store.batch([{ type: 'put', key: 'b', value: '2', lease: lease.id }]);
    await store.txn({ then: [{ type: 'put', key: 'c', value: '3', lease: lease.id }] });
    await store.put('d', '4');
    const times = await store.leases.timeToLive(lease.id, { keys: true });
    assert.is(times?.id, lease.id);
    assert.is(times?.ttlMs, 60_000);
    assert.ok(times !== undefined && times.remainingMs > 50_000 && times.remainingMs <= 60_000);
    assert.equal(times?.keys.map(text), ['a', 'b', 'c']);
    assert.equal((await store.leases.timeToLive(lease.id))?.keys, []);
    assert.ok((await store.leases.list()).includes(lease.id));
    assert.is(await codeOf(store.leases.grant({ ttlMs: 1_000, id: lease.id })), 'LEASE_EXISTS');
    await store.leases.revoke(lease.id);
    assert.is(await store.get('a'), undefined);
    assert.is(await store.get('c'), undefined);
    assert.is(text(await store.get('d')), '4');
    assert.is(await store.leases.timeToLive(lease.id), undefined);
    assert.is(await codeOf(store.leases.revoke(lease.id)), 'LEASE_NOT_FOUND');
    assert.is(await codeOf(store.leases.keepAlive(lease.id)), 'LEASE_NOT_FOUND');
    assert.is(await codeOf(store.put('a', '1', { lease: lease.id })), 'LEASE_NOT_FOUND');
    assert.is(await codeOf(store.put('a', '1', { lease: 0n })), 'INVALID_ARGUMENT');
    assert.is(await codeOf(store.put('a', '1', { lease: 7 as unknown as bigint })), 'INVALID_ARGUMENT');
    assert.is(await codeOf(store.leases.grant({ ttlMs: 0 })), 'INVALID_ARGUMENT');
    assert.is(await codeOf(store.leases.grant({ ttlMs: 1e13 })), 'LEASE_TTL_TOO_LARGE');
  });
});

test('a lease lives while kept alive, ends on close, and reports revocation by another client', async () => {
  await withLab(async (lab) => {
    const { store } = await lab.leader();
    const { id } = await store.leases.grant({ ttlMs: 300 });
    const kept = await store.leases.keepAlive(id);
    await store.put('k', 'v', { lease: id });
    // Wait for several lease TTLs.
    await sleep(1_000);
    assert.is(text(await store.get('k')), 'v');
    assert.not(kept.signal.aborted);
    kept.close();
    await until(async () => (await store.get('k')) === undefined, 'the lease to end');
    assert.not(kept.signal.aborted, 'nobody listens any more');
    const other = await store.leases.grant({ ttlMs: 300 });
    const lost = await store.leases.keepAlive(other.id);
    await store.leases.revoke(other.id);
    await until(() => lost.signal.aborted, 'the loss');
    assert.is(abortCodeOf(lost.signal), 'LEASE_EXPIRED');
  });
});

test('grants a lock to one contender at a time, in order, with increasing fencing tokens', async () => {
  await withLab(async (lab) => {
    const leader = await lab.leader();
    const follower = lab.follower(leader);
    const first = await leader.store.lock('job', { ttlMs: 60_000 });
    const second = follower.store.lock('job', { ttlMs: 60_000 });
    assert.ok(await pending(second));
    const third = leader.store.lock('job', { ttlMs: 60_000 });
    assert.ok(await pending(third));
    assert.is(text(first.key), `job/${first.lease.toString(16)}`);
    // Writes under the lock check the fencing token.
    const guarded = (lock: Lock, value: string) =>
      leader.store.txn({ compare: [lock.held], then: [{ type: 'put', key: 'done', value }] });
    assert.ok((await guarded(first, 'first')).succeeded);
    await first.release();
    await first.release();
    const next = await second;
    assert.ok(next.fence > first.fence);
    assert.not((await guarded(first, 'late')).succeeded);
    assert.ok((await guarded(next, 'next')).succeeded);
    assert.ok(await pending(third));
    await next[Symbol.asyncDispose]();
    const last = await third;
    assert.ok(last.fence > next.fence);
    assert.not(first.signal.aborted || next.signal.aborted, 'giving up is no loss');
    await last.release();
    assert.equal(await leader.store.leases.list(), [], 'no lease is left');
  }, 3);
});

test('removes a waiter from the lock queue when it gives up', async () => {
  await withLab(async (lab) => {
    const { store } = await lab.leader();
    const first = await store.lock('l');
    assert.is(await codeOf(store.lock('l', { timeoutMs: 80 })), 'TIMEOUT');
    const stop = new AbortController();
    const waiting = codeOf(store.lock('l', { signal: stop.signal }));
    assert.ok(await pending(waiting));
    stop.abort();
    assert.is(await waiting, 'CANCELLED');
    assert.is(await codeOf(store.lock('l', { signal: stop.signal })), 'CANCELLED');
    assert.is((await store.leases.list()).length, 1);
    await first.release();
    await (await store.lock('l', { timeoutMs: 5_000 })).release();
    assert.is(await codeOf(store.lock('')), 'INVALID_ARGUMENT');
    assert.is(await codeOf(store.lock('l', { timeoutMs: -1 })), 'INVALID_ARGUMENT');
    assert.is(await codeOf(store.lock('l', { ttlMs: -1 })), 'INVALID_ARGUMENT');
  });
});

test('several locks can share one lease, which outlives them', async () => {
  await withLab(async (lab) => {
    const { store } = await lab.leader();
    const lease = await store.leases.keepAlive((await store.leases.grant({ ttlMs: 5_000 })).id);
    const one = await store.lock('one', { lease });
    const two = await store.lock('two', { lease });
    await one.release();
    assert.is((await store.leases.timeToLive(lease.id, { keys: true }))?.keys.length, 1);
    const blocked = codeOf(store.lock('two', { timeoutMs: 50 }));
    assert.is(await blocked, 'TIMEOUT');
    assert.is(
      await codeOf(store.lock('one', { lease, timeoutMs: 0, signal: AbortSignal.abort() })),
      'CANCELLED',
    );
    await store.leases.revoke(lease.id);
    await until(() => two.signal.aborted, 'the loss of what stands on the lease');
    assert.not(one.signal.aborted, 'what was released cannot be lost');
    lease.close();
  });
});

test('notifies the holder and grants the lock to the waiter when its lease or key is deleted', async () => {
  await withLab(async (lab) => {
    const { store } = await lab.leader();
    const first = await store.lock('l', { ttlMs: 60_000 });
    const second = store.lock('l', { ttlMs: 60_000 });
    assert.ok(await pending(second));
    await store.leases.revoke(first.lease);
    await until(() => first.signal.aborted, 'the loss');
    assert.is(abortCodeOf(first.signal), 'LEASE_EXPIRED');
    const next = await second;
    await store.delete(next.key);
    await until(() => next.signal.aborted, 'the second loss');
    await next.release();
    await first.release();
    assert.equal(await store.leases.list(), []);
    // A waiter loses its lease while it is in the queue.
    const holder = await store.lock('l');
    const waiter = codeOf(store.lock('l', { ttlMs: 600 }));
    await until(async () => (await store.leases.list()).length === 2, 'the lease of the waiter');
    const lease = (await store.leases.list()).find((id) => id !== holder.lease)!;
    await store.leases.revoke(lease);
    assert.is(await waiter, 'LEASE_EXPIRED');
    await holder.release();
  });
});

test('keeps a lock held when the Raft leader dies', async () => {
  await withLab(async (lab) => {
    const leader = await lab.leader();
    const { store } = lab.follower(leader);
    const lock = await store.lock('l', { ttlMs: 3_000 });
    const other = store.lock('l', { ttlMs: 3_000 });
    assert.ok(await pending(other));
    lab.crash(leader.id);
    await lab.leader();
    // Wait for longer than the lease TTL.
    await sleep(4_000);
    assert.not(lock.signal.aborted, String(lock.signal.reason));
    const held = await store.txn({ compare: [lock.held], then: [{ type: 'get', key: lock.key }] });
    assert.ok(held.succeeded);
    await lock.release();
    const next = await other;
    assert.ok(next.fence > lock.fence);
    await next.release();
  }, 3);
});

test('a partitioned holder learns that it lost the lock before another client acquires it', async () => {
  await withLab(async (lab) => {
    const leader = await lab.leader();
    const cut = lab.follower(leader);
    const lock = await cut.store.lock('l', { ttlMs: 1_000 });
    const lossMs = new Promise<number>((resolve) => {
      lock.signal.addEventListener('abort', () => resolve(testPorts.clock.wallMs()));
    });
    lab.network.partition(
      [cut.id],
      [...lab.nodes.keys()].filter((id) => id !== cut.id),
    );
    const next = await (await lab.leader()).store.lock('l', { ttlMs: 1_000 });
    const gainedMs = testPorts.clock.wallMs();
    assert.ok((await lossMs) <= gainedMs, 'the loss is told first');
    assert.is(abortCodeOf(lock.signal), 'LEASE_EXPIRED');
    assert.ok(next.fence > lock.fence);
    await next.release();
  }, 3);
});

test('an election has one leader, observed by the other candidates, until it resigns', async () => {
  await withLab(async (lab) => {
    const leader = await lab.leader();
    const election = leader.store.election('office');
    assert.is(await election.leader(), undefined);
    const seen: ElectionLeader<Uint8Array>[] = [];
    const stop = new AbortController();
    const observed = (async () => {
      const observer = lab.follower(leader).store.election('office');
      for await (const one of observer.observe({ signal: stop.signal })) seen.push(one);
    })();
    const values = (): string[] => seen.map(({ value }) => text(value) ?? '');
    const first = await election.campaign('anna');
    await until(() => values().join() === 'anna', 'the first leader');
    const second = election.campaign('bert');
    assert.ok(await pending(second));
    await first.proclaim('anna again');
    await until(() => values().join() === 'anna,anna again', 'what she says');
    assert.is(text((await election.leader())?.value), 'anna again');
    assert.is((await election.leader())?.fence, first.fence);
    await first.resign();
    const next = await second;
    await until(() => values().join() === 'anna,anna again,bert', 'the second leader');
    assert.is(seen[2]?.fence, next.fence);
    assert.is(seen[2]?.lease, next.lease);
    assert.is(await codeOf(first.proclaim('late')), 'NOT_ELECTED');
    await leader.store.delete(next.key);
    await until(() => next.signal.aborted, 'the loss of the office');
    assert.is(await codeOf(next.proclaim('late')), 'LEASE_EXPIRED');
    stop.abort();
    await observed;
    assert.is(values().length, 3);
  }, 3);
});

test('a leader that campaigns again with its lease through another store stays leader with the new value', async () => {
  await withLab(async (lab) => {
    const leader = await lab.leader();
    const { store } = leader;
    const lease = await store.leases.keepAlive((await store.leases.grant({ ttlMs: 5_000 })).id);
    const election = store.election('office');
    const first = await election.campaign('one', { lease });
    const again = await lab.follower(leader).store.election('office').campaign('two', { lease });
    assert.is(again.fence, first.fence);
    assert.is(text((await election.leader())?.value), 'two');
    await again.resign();
    await until(() => first.signal.aborted, 'the loss');
    assert.is(await election.leader(), undefined);
    lease.close();
  }, 3);
});

test('closing the store ends the locks and elections that use its leases', async () => {
  await withLab(async (lab) => {
    const { store } = await lab.leader();
    const lock = await store.lock('l');
    const waiting = codeOf(store.lock('l'));
    assert.ok(await pending(waiting));
    await store.close();
    assert.is(abortCodeOf(lock.signal), 'CLOSED');
    assert.is(await waiting, 'CLOSED');
    assert.is(await codeOf(store.lock('l')), 'CLOSED');
  });
});

test('a lock or campaign without a timeout waits through an outage that outlasts its lease', async () => {
  await withLab(async (lab) => {
    const leader = await lab.leader();
    await using store = leader.store;
    using lease = await store.leases.keepAlive(await store.leases.grant({ ttlMs: 600_000 }));
    await store.lock('locks/held', { ttlMs: 2_000 });
    const waiter = store.lock('locks/held', { ttlMs: 2_000 });
    await until(async () => (await store.count('locks/held/')) === 2);
    const others = [1, 2, 3].filter((id) => lab.node(id) !== leader);
    for (const id of others) lab.crash(id);
    const stop = new AbortController();
    const outcomes = [
      waiter,
      store.lock('locks/a'),
      store.lock('locks/b', { lease }),
      store.election('locks/c').campaign('me'),
      store.lock('locks/d', { signal: stop.signal }),
      store.lock('locks/e', { timeoutMs: 1_000 }),
    ].map(codeOf);
    await sleep(20_000);
    stop.abort();
    assert.is(await outcomes[4], 'CANCELLED');
    assert.is.not(await outcomes[5], 'fine');
    for (const id of others) await lab.startNode(id);
    assert.equal(await Promise.all(outcomes.slice(0, 4)), ['fine', 'fine', 'fine', 'fine']);
  }, 3);
});

test.run();
