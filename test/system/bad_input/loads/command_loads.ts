/**
 * The loads of the call `write`, by command.
 *
 * Invariant: a command without a row is a compile error.
 */
import type { Store } from '../../../../src/client/types/store_types.ts';
import type { COMMAND_CALLS } from '../../../../src/service/calls.ts';
import { leaseText } from '../../../../src/wire/commands/lease_codec.ts';
import { type Caller, OWN_PREFIX, type Recipe, STORED_COUNTS, storedPrefix } from './load.ts';

/** Loads by name, or the reason why there is none. */
export type Row = Readonly<Record<string, Recipe>> | `left out: ${string}`;

/** No lease expires during a round, unless its load wants that. The round's end revokes them. */
export const TTL_MS = 600_000;
/** Fits a transaction and its result. */
const MAX_TOTAL_BYTES = 10e6;

export const ownKey = ({ id }: Caller): string => `${OWN_PREFIX}${id % 4_096}`;
export const storedKeyOf = (bytes: number, index: number): string =>
  `${storedPrefix(bytes)}${index % STORED_COUNTS.get(bytes)!}`;
export const storedOf = ({ id, load }: Caller): string => storedKeyOf(load.bytes, id);
/** How many values fit one large request or result. */
export const manyOf = ({ load }: Caller): number =>
  Math.min(STORED_COUNTS.get(load.bytes)!, Math.floor(MAX_TOTAL_BYTES / load.bytes));
/** The fields of etcd's messages that select a prefix that ends with a slash. */
export const etcdPrefix = (prefix: string) => ({
  key: Buffer.from(prefix),
  range_end: Buffer.from(`${prefix.slice(0, -1)}0`),
});

const manyKeys = (caller: Caller): string[] =>
  Array.from({ length: manyOf(caller) }, (_, at) => `${OWN_PREFIX}many/${caller.id % 16}/${at}`);
const manyStored = (caller: Caller): string[] =>
  Array.from({ length: manyOf(caller) }, (_, at) => storedKeyOf(caller.load.bytes, caller.id + at));
const txnBody = (then: readonly object[]) => ({ body: JSON.stringify({ then }) });
const putBodies = new WeakMap<Caller, { body: Buffer }>();
/** A caller sends the same body each time, because writing it costs more than a node's refusal. */
function putsBody(caller: Caller, ttlMs?: number): { body: Buffer } {
  if (!putBodies.has(caller)) {
    const { body } = txnBody(
      manyKeys(caller).map((key) => ({ type: 'put', key, value: caller.text, ttlMs })),
    );
    putBodies.set(caller, { body: Buffer.from(body) });
  }
  return putBodies.get(caller)!;
}
const grant = async (store: Store, ttlMs = TTL_MS): Promise<bigint> =>
  (await store.leases.grant({ ttlMs })).id;

/** A lease for all callers of a load. */
export const LEASE = 7n;
export const grantShared = (root: Store): Promise<unknown> =>
  root.leases.timeToLive(LEASE).then((found) => found ?? root.leases.grant({ id: LEASE, ttlMs: TTL_MS }));

const holders = new WeakMap<Store, Promise<unknown>>();

export const COMMAND_LOADS: Readonly<Record<keyof typeof COMMAND_CALLS, Row>> = {
  write: {
    put: {
      values: 'sends',
      store: ({ store }, caller) => store.put(ownKey(caller), caller.value),
      etcd: (call, caller) => call('KV/Put', { key: Buffer.from(ownKey(caller)), value: caller.value }),
      rest: (call, caller) => call('putKeyByQuery', { query: { key: ownKey(caller) }, body: caller.value }),
    },
    putAsLeaseHolder: {
      values: 'sends',
      async store({ store }, caller) {
        if (!holders.has(store))
          holders.set(
            store,
            grant(store)
              .then((id) => store.leases.keepAlive(id))
              .then((kept) => caller.signal.addEventListener('abort', () => kept.close())),
          );
        await holders.get(store);
        await store.put(ownKey(caller), caller.value);
      },
    },
    putWithPrevious: {
      values: 'stored',
      etcd: (call, caller) =>
        call('KV/Put', { key: Buffer.from(storedOf(caller)), ignore_value: true, prev_kv: true }),
    },
    touch: {
      values: 'stored',
      store: ({ store }, caller) => store.touch(storedOf(caller), { ttlMs: 100 * TTL_MS }),
    },
    increment: {
      store: ({ store }, { id }) => store.increment(`${OWN_PREFIX}counter/${id % 64}`),
      rest: (call, { id }) =>
        call('increment', { body: JSON.stringify({ key: `${OWN_PREFIX}counter/${id % 64}` }) }),
    },
    deleteRange: {
      feed: (root, caller) =>
        root.batch(manyKeys(caller).map((key) => ({ type: 'put', key, value: caller.value }))),
      values: 'sends',
      store: ({ store }) => store.deleteRange({ prefix: `${OWN_PREFIX}many/0/` }),
      etcd: (call) => call('KV/DeleteRange', { ...etcdPrefix(`${OWN_PREFIX}many/0/`), prev_kv: true }),
      rest: (call) =>
        call('txn', txnBody([{ type: 'deleteRange', prefix: `${OWN_PREFIX}many/0/`, prevKv: true }])),
      // Another load may have filled the range beyond what one result holds.
      refusals: /REQUEST_TOO_LARGE|request is too large/,
    },
  },
  txn: {
    puts: {
      values: 'sends',
      store: ({ store }, caller) =>
        store.txn({ then: manyKeys(caller).map((key) => ({ type: 'put', key, value: caller.value })) }),
      etcd: (call, caller) =>
        call('KV/Txn', {
          success: manyKeys(caller).map((key) => ({
            request_put: { key: Buffer.from(key), value: caller.value },
          })),
        }),
      rest: (call, caller) => call('txn', putsBody(caller)),
    },
    reads: {
      values: 'stored',
      store: ({ store }, caller) =>
        store.txn({
          then: [
            { type: 'put', key: ownKey(caller), value: '' },
            { type: 'range', prefix: storedPrefix(caller.load.bytes), limit: manyOf(caller) },
          ],
        }),
      etcd: (call, caller) =>
        call('KV/Txn', {
          success: [
            { request_put: { key: Buffer.from(ownKey(caller)) } },
            { request_range: { ...etcdPrefix(storedPrefix(caller.load.bytes)), limit: manyOf(caller) } },
          ],
        }),
      rest: (call, caller) =>
        call(
          'txn',
          txnBody([
            { type: 'put', key: ownKey(caller), value: '' },
            { type: 'range', prefix: storedPrefix(caller.load.bytes), limit: manyOf(caller) },
          ]),
        ),
    },
    rewrites: {
      values: 'stored',
      store: ({ store }, caller) =>
        store.txn({ then: manyStored(caller).map((key) => ({ type: 'put', key, ignoreValue: true })) }),
      etcd: (call, caller) =>
        call('KV/Txn', {
          success: manyStored(caller).map((key) => ({
            request_put: { key: Buffer.from(key), ignore_value: true },
          })),
        }),
      rest: (call, caller) =>
        call('txn', txnBody(manyStored(caller).map((key) => ({ type: 'put', key, ignoreValue: true })))),
    },
    // Contenders wait in the node for REST and etcd, and in the client otherwise.
    lock: {
      store: async ({ store }, { signal }) => (await store.lock(`${OWN_PREFIX}lock`, { signal })).release(),
      async etcd(call) {
        const { ID } = await call('Lease/LeaseGrant', { TTL: TTL_MS / 1_000 });
        await call('Lock/Lock', { name: Buffer.from(`${OWN_PREFIX}lock`), lease: BigInt(String(ID)) });
        await call('Lease/LeaseRevoke', { ID: BigInt(String(ID)) });
      },
      async rest(call) {
        const path = { name: 'lock' };
        const { lease } = await call('lock', { path, query: { ttlMs: TTL_MS, wait: '3s' } });
        await call('revokeLease', { path: { lease: String(lease) } });
      },
      // The wait has run out.
      refusals: /^LOCK|^TIMEOUT: still held by another client/,
    },
  },
  openSession: { only: { rest: (call) => call('openSession') } },
  closeSession: {
    afterOpen: {
      rest: async (call) =>
        call('closeSession', { path: { session: String((await call('openSession'))['session']) } }),
    },
  },
  leaseGrant: {
    only: {
      store: ({ store }) => grant(store),
      etcd: (call) => call('Lease/LeaseGrant', { TTL: TTL_MS / 1_000 }),
      rest: (call) => call('grantLease', { query: { ttlMs: TTL_MS } }),
    },
  },
  leaseRevoke: {
    withKeys: {
      values: 'sends',
      async store({ store }, caller) {
        const lease = await grant(store);
        await store.batch(manyKeys(caller).map((key) => ({ type: 'put', key, value: caller.value, lease })));
        await store.leases.revoke(lease);
      },
      async etcd(call, caller) {
        const lease = BigInt(String((await call('Lease/LeaseGrant', { TTL: TTL_MS / 1_000 }))['ID']));
        const puts = manyKeys(caller).map((key) => ({ key: Buffer.from(key), value: caller.value, lease }));
        await call('KV/Txn', { success: puts.map((request_put) => ({ request_put })) });
        await call('Lease/LeaseRevoke', { ID: lease });
      },
      async rest(call, caller) {
        const lease = String((await call('grantLease', { query: { ttlMs: TTL_MS } }))['lease']);
        await call(
          'txn',
          txnBody(manyKeys(caller).map((key) => ({ type: 'put', key, value: caller.text, lease }))),
        );
        await call('revokeLease', { path: { lease } });
      },
    },
  },
  // The leader proposes these two, for what the callers leave behind.
  expire: {
    keys: {
      values: 'sends',
      store: ({ store }, caller) =>
        store.batch(manyKeys(caller).map((key) => ({ type: 'put', key, value: caller.value, ttlMs: 50 }))),
      rest: (call, caller) => call('txn', putsBody(caller, 50)),
    },
  },
  leaseExpire: {
    leases: {
      store: ({ store }) => grant(store, 1),
      etcd: (call) => call('Lease/LeaseGrant', { TTL: 1 }),
      rest: (call) => call('grantLease', { query: { ttl: '1s' } }),
    },
  },
  leaseRenew: 'left out: the leader proposes it for the call leases.keepAlive',
  quotaCounted: 'left out: the leader proposes it for the call quotas.set',
  authChange: 'left out: a node builds it for the call auth.change',
  compact: 'left out: a node builds it for the call compact',
  alarm: 'left out: a node builds it for the call changeAlarm',
  quota: 'left out: a node builds it for the calls quotas.set and quotas.remove',
  logOut: 'left out: it ends the token that the other loads use',
  import: 'left out: it needs an empty store, and rejects all other writes until it has finished',
};

export const sharedLeasePath = { lease: leaseText(LEASE) };
