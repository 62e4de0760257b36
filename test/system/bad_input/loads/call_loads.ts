/**
 * The loads of each call of the service (src/service/calls.ts).
 *
 * Invariant: a call without a row is a compile error.
 */

import { plainCall } from '../../../../src/client/cluster/call.ts';
import { internalsOf } from '../../../../src/client/internals.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { realPorts } from '../../../../src/foundation/real_ports.ts';
import { QueueKeys } from '../../../../src/layer_rules/queue/job_keys.ts';
import { DEFAULT_RULES } from '../../../../src/layer_rules/queue/job_notes.ts';
import { singleCall } from '../../../../src/layer_rules/queue/work_codec.ts';
import { prefixOfQueue } from '../../../../src/layers/queue/reports/queue_names.ts';
import { queue } from '../../../../src/layers/queue.ts';
import type { ArgumentsOf, CallName, ClientCall } from '../../../../src/service/calls.ts';
import { OPCODE } from '../../../../src/wire/client/client_frames.ts';
import { LOG_PAGE_REQUEST, logPage } from '../../../../src/wire/client/log_page_codec.ts';
import { key } from '../../../kv/commands.ts';
import {
  COMMAND_LOADS,
  etcdPrefix,
  grantShared,
  LEASE,
  manyOf,
  ownKey,
  type Row,
  sharedLeasePath,
  storedOf,
  TTL_MS,
} from './command_loads.ts';
import { APIS, type Caller, inBatches, OWN_PREFIX, QUEUE, type Recipe, ROOT, storedPrefix } from './load.ts';

const LOOKUP = 'left out: no client can call it; listeners do, for the calls of other rows';
const MEMBERSHIP = 'left out: it changes the members or the leader, after which other calls may rightly fail';
const WATCHED = `${OWN_PREFIX}watched/`;
const BASIC = `Basic ${btoa(`${ROOT.user}:${ROOT.password}`)}`;
const { random } = realPorts();

/** A call whose arguments are fixed and small. */
function plain<Name extends ClientCall>(
  name: Name,
  args: ArgumentsOf<Name>,
  etcd?: readonly [method: string, request?: object],
  rest?: string,
  more: Recipe = {},
): Row {
  const only: Recipe = {
    store: ({ call }) => call(name, args, {}),
    ...(etcd && { etcd: (call) => call(etcd[0], etcd[1] ?? {}) }),
    ...(rest !== undefined && { rest: (call) => call(rest) }),
    ...more,
  };
  return { only };
}
const HTTP_ONLY: Recipe = { notOver: ['natsJson'] };

async function readAll(stream: AsyncIterable<unknown>, caller: Caller): Promise<void> {
  for await (const _ of stream) await caller.received();
}

/** Watches a prefix, from the next revision or from the one that `from` gives. */
function watching(prefixOf: (caller: Caller) => string, from: () => number, more: Recipe = {}): Recipe {
  return {
    staysOpen: true,
    // Unlike a store's watch, the channel's shows when it has started.
    store({ store }, caller) {
      const prefix = prefixOf(caller);
      const range = { start: key(prefix), end: key(`${prefix.slice(0, -1)}0`) };
      const request = { ...range, fromRevision: from(), prevKv: caller.id % 2 === 1 };
      return readAll(internalsOf(store).core.channel.watch(request, { signal: caller.signal }), caller);
    },
    etcd: (call, caller) =>
      call('Watch/Watch', {
        create_request: {
          ...etcdPrefix(prefixOf(caller)),
          start_revision: from(),
          prev_kv: caller.id % 2 === 1,
        },
      }),
    rest: (call, caller) =>
      call('watch', {
        query: { prefix: prefixOf(caller), from: from() || undefined, previous: caller.id % 2 === 1 },
      }),
    ...more,
  };
}
const putWatched = (root: Store, { value }: Caller) => root.put(`${WATCHED}key`, value);
let historyRevision = 0;

function claiming(waitMs: number, more: Recipe = {}): Recipe {
  const request = { prefix: prefixOfQueue(QUEUE), limit: 16, waitMs, rules: DEFAULT_RULES, changes: [] };
  return {
    ...HTTP_ONLY,
    store: ({ call }, { signal }) =>
      call(
        'work',
        [{ ...singleCall(random), isRetry: false, stops: false, takesSuspect: true, ...request }],
        { signal },
      ),
    rest: (call) => call('claimJobs', { path: { queue: QUEUE }, query: { limit: 16, wait: `${waitMs}ms` } }),
    ...more,
  };
}

/** As long as the load's values, or as a key or a URL allows. */
const longKey = ({ id, text, load }: Caller): string =>
  `${OWN_PREFIX}${id}/${text.slice(0, APIS[load.api] === 'rest' ? 4_000 : 65_000)}`;
let names = 0;
const newName = (): string => `load${names++}`;

async function revisionOf(store: Store): Promise<number> {
  return (await store.put(`${OWN_PREFIX}revision`, '')).revision;
}

export const CALL_LOADS: Readonly<Record<Exclude<CallName, 'write'>, Row>> = {
  get: {
    only: {
      values: 'stored',
      store: ({ store }, caller) => store.get(storedOf(caller)),
      etcd: (call, caller) => call('KV/Range', { key: Buffer.from(storedOf(caller)) }),
      rest: (call, caller) => call('listKeys', { query: { key: storedOf(caller) } }),
    },
  },
  scan: {
    pages: {
      values: 'stored',
      store: ({ store }, caller) => readAll(store.scan({ prefix: storedPrefix(caller.load.bytes) }), caller),
      rest: (call, caller) =>
        call('listKeys', {
          query: { prefix: storedPrefix(caller.load.bytes), limit: Math.min(1_000, manyOf(caller)) },
        }),
    },
    search: {
      ...HTTP_ONLY,
      values: 'stored',
      rest: (call, { load }) =>
        call('searchKeys', { query: { prefix: storedPrefix(load.bytes), contains: '#', inValues: true } }),
    },
  },
  range: {
    sorted: {
      values: 'stored',
      store: ({ store }, caller) =>
        store.range({
          prefix: storedPrefix(caller.load.bytes),
          limit: manyOf(caller),
          sortTarget: 'modRevision',
        }),
      etcd: (call, caller) =>
        call('KV/Range', {
          ...etcdPrefix(storedPrefix(caller.load.bytes)),
          limit: manyOf(caller),
          sort_target: 3,
          sort_order: 1,
        }),
    },
    whole: {
      values: 'stored',
      store: ({ store }, { load }) => store.range({ prefix: storedPrefix(load.bytes) }),
    },
  },
  // A listener continues a long range with it.
  rangePage: {
    whole: {
      values: 'stored',
      etcd: (call, { load }) => call('KV/Range', etcdPrefix(storedPrefix(load.bytes))),
    },
  },
  watch: {
    idle: watching(
      ({ id }) => `${OWN_PREFIX}idle/${id}/`,
      () => 0,
    ),
    events: watching(
      () => WATCHED,
      () => 0,
      { values: 'stored', feed: putWatched },
    ),
    history: watching(
      () => WATCHED,
      () => historyRevision,
      {
        values: 'stored',
        async prepare(root, caller) {
          historyRevision = (await putWatched(root, caller)).revision;
          for (let puts = 0; puts < 4; puts++) await putWatched(root, caller);
        },
      },
    ),
  },
  work: {
    waiting: claiming(1_000),
    jobs: claiming(100, { values: 'stored', feed: (root, { text }) => queue(root, QUEUE).enqueue(text) }),
  },
  queueActivity: plain(
    'queueActivity',
    [new QueueKeys(prefixOfQueue(QUEUE)).all],
    undefined,
    'listQueues',
    HTTP_ONLY,
  ),
  clocks: plain('clocks', []),
  readBarrier: plain('readBarrier', []),
  snapshot: {
    only: {
      ...HTTP_ONLY,
      values: 'stored',
      store: async ({ store }, caller) => readAll((await store.snapshot()).chunks, caller),
      etcd: (call) => call('Maintenance/Snapshot', {}),
      rest: (call) => call('getSnapshot'),
      // A node keeps three snapshots. REST can only break the connection to say so.
      refusals: /the snapshot is no longer available|^ECONNRESET: aborted/,
    },
  },
  archiveLog: {
    only: {
      values: 'stored',
      feed: (root, caller) => root.put(ownKey(caller), caller.value),
      async store({ cluster, call }, { id, signal }) {
        const from = Math.max(1, (await call('status', [], {})).appliedIndex - 4);
        const request = { from, archived: 0, maxBytes: 16e6, waitMs: 100, reader: `reader${id}` };
        const page = plainCall({
          opcode: OPCODE.ARCHIVE_LOG,
          write: (writer) => LOG_PAGE_REQUEST.write(writer, request),
          read: (reader) => logPage(from).read(reader),
        });
        return cluster.call(page, { signal });
      },
    },
  },

  'leases.keepAlive': plain('leases.keepAlive', [LEASE], ['Lease/LeaseKeepAlive', { ID: LEASE }], undefined, {
    prepare: grantShared,
    rest: (call) => call('keepLeaseAlive', { path: sharedLeasePath }),
  }),
  'leases.timeToLive': plain(
    'leases.timeToLive',
    [LEASE, true],
    ['Lease/LeaseTimeToLive', { ID: LEASE, keys: true }],
    undefined,
    {
      values: 'stored',
      // The keys take about `load.bytes` together.
      async prepare(root, { load, text }) {
        await grantShared(root);
        const keys = Array.from(
          { length: Math.ceil(load.bytes / 1_000) },
          (_, at) => `${OWN_PREFIX}leased/${at}/${text.slice(0, 1_000)}`,
        );
        await root.batch(keys.map((key) => ({ type: 'put', key, value: '', lease: LEASE })));
      },
      rest: (call) => call('getLease', { path: sharedLeasePath }),
    },
  ),
  'leases.list': plain('leases.list', [], ['Lease/LeaseLeases'], 'listLeases', {
    values: 'stored',
    // The IDs take `load.bytes`, so the largest load has as many leases as a store allows.
    prepare: (root, { load }) =>
      inBatches(Array.from({ length: Math.ceil(load.bytes / 8.1) }), () =>
        root.leases.grant({ ttlMs: 10 * TTL_MS }),
      ),
  }),

  'auth.authenticate': {
    only: {
      needsLogin: true,
      etcd: (call) => call('Auth/Authenticate', { name: ROOT.user, password: ROOT.password }),
      rest: (call) => call('login', {}, BASIC),
    },
  },
  'auth.identify': { only: { ...HTTP_ONLY, needsLogin: true, rest: (call) => call('whoAmI') } },
  'auth.renew': { only: { needsLogin: true, rest: (call) => call('login') } },
  'auth.logOut': 'left out: it ends the token that the other loads use',
  'auth.identifyCertificate': LOOKUP,
  'auth.isEnforced': LOOKUP,
  'auth.admit': 'left out: listeners call it only to deny a caller who has not logged in',
  'auth.status': plain('auth.status', [], ['Auth/AuthStatus'], 'getAuthStatus', HTTP_ONLY),
  'auth.change': {
    user: {
      ...HTTP_ONLY,
      store: ({ store }) => store.auth.addUser(newName(), ROOT.password),
      etcd: (call) => call('Auth/UserAdd', { name: newName(), password: ROOT.password }),
      rest: (call) => call('addUser', { body: JSON.stringify({ name: newName(), password: ROOT.password }) }),
    },
    role: {
      ...HTTP_ONLY,
      values: 'stored',
      refusals: /limit exceeded: at most \d+ (bytes of users and )?roles|etcdserver: request is too large/,
      async store({ store }, caller) {
        const role = newName();
        await store.auth.addRole(role);
        await store.auth.grant(role, 'read', { key: longKey(caller) });
      },
      async etcd(call, caller) {
        const name = newName();
        await call('Auth/RoleAdd', { name });
        await call('Auth/RoleGrantPermission', { name, perm: { key: Buffer.from(longKey(caller)) } });
      },
      async rest(call, caller) {
        const role = newName();
        await call('addRole', { body: JSON.stringify({ name: role }) });
        await call('grantKeys', { path: { role, permission: 'read' }, query: { key: longKey(caller) } });
      },
    },
  },
  'auth.user': plain('auth.user', [ROOT.user], ['Auth/UserGet', { name: ROOT.user }], undefined, {
    ...HTTP_ONLY,
    rest: (call) => call('getUser', { path: { user: ROOT.user } }),
  }),
  'auth.role': plain('auth.role', ['root'], ['Auth/RoleGet', { role: 'root' }], undefined, {
    ...HTTP_ONLY,
    rest: (call) => call('getRole', { path: { role: 'root' } }),
  }),
  'auth.users': plain('auth.users', [], ['Auth/UserList'], 'listUsers', HTTP_ONLY),
  'auth.roles': plain('auth.roles', [], ['Auth/RoleList'], 'listRoles', HTTP_ONLY),

  knownMembers: LOOKUP,
  summary: LOOKUP,
  timeOf: LOOKUP,
  lineage: LOOKUP,
  members: plain('members', [], ['Cluster/MemberList'], 'listMembers'),
  status: plain('status', [], ['Maintenance/Status'], 'getStatus'),
  clusterStatus: plain('clusterStatus', [], undefined, 'getCluster', HTTP_ONLY),
  memberAdd: MEMBERSHIP,
  memberPromote: MEMBERSHIP,
  memberUpdate: MEMBERSHIP,
  memberRemove: MEMBERSHIP,
  moveLeader: MEMBERSHIP,
  discardCopy: "left out: only the data directory's socket serves it, and one call at a time",
  'upgrade.status': plain('upgrade.status', []),
  'upgrade.finish': plain('upgrade.finish', []),

  'quotas.set': {
    only: {
      values: 'stored',
      store: ({ store }, caller) => store.maintenance.setQuota(longKey(caller), { maxKeys: 1e6 }),
      rest: (call, caller) => call('setQuota', { query: { prefix: longKey(caller), maxKeys: 1e6 } }),
    },
  },
  'quotas.remove': {
    afterSet: {
      async store({ store }) {
        const prefix = newName();
        await store.maintenance.setQuota(prefix, {});
        await store.maintenance.removeQuota(prefix);
      },
      async rest(call) {
        const query = { prefix: newName() };
        await call('setQuota', { query });
        await call('removeQuota', { query });
      },
    },
  },
  'quotas.list': plain('quotas.list', [], undefined, 'listQuotas', {
    values: 'stored',
    prepare: (root, caller) =>
      Promise.all(
        Array.from({ length: Math.min(500, caller.load.bytes / 100) }, (_, id) =>
          root.maintenance.setQuota(longKey({ ...caller, id }), {}),
        ),
      ),
  }),
  'quotas.inForce': LOOKUP,

  compact: {
    only: {
      store: async ({ store }) => store.maintenance.compact(await revisionOf(store)),
      async etcd(call) {
        const { header } = await call('KV/Put', { key: Buffer.from(`${OWN_PREFIX}revision`) });
        await call('KV/Compact', { revision: Number((header as { revision: unknown }).revision) });
      },
      async rest(call) {
        const { revision } = await call('putKeyByQuery', {
          query: { key: `${OWN_PREFIX}revision` },
          body: '',
        });
        await call('compact', { query: { revision: Number(revision) } });
      },
    },
  },
  reclaim: plain('reclaim', ['space']),
  reclaimMember: {
    only: {
      async store({ call }) {
        const { run, index } = await call('reclaim', ['space'], {});
        await call('reclaimMember', [{ member: 1, scope: 'space', run, index }], {});
      },
    },
  },
  hash: plain('hash', [{ revision: 0, compactRevision: 0 }], ['Maintenance/HashKV'], undefined, {
    values: 'stored',
  }),
  clusterHash: plain('clusterHash', [], undefined, undefined, { values: 'stored' }),
  alarms: plain('alarms', [], ['Maintenance/Alarm']),
  // It only clears, because a raised alarm rejects the writes beside the load.
  changeAlarm: plain(
    'changeAlarm',
    ['clear', { type: 'nospace', member: 0, byNode: false }],
    ['Maintenance/Alarm', { action: 2, alarm: 1 }],
  ),
};

function recipesOf(prefix: string, rows: Readonly<Record<string, Row>>): [string, Recipe][] {
  return Object.entries(rows).flatMap(([call, row]) =>
    typeof row === 'string'
      ? []
      : Object.entries(row).map(([name, recipe]): [string, Recipe] => [
          `${prefix}${call}${name === 'only' ? '' : `:${name}`}`,
          recipe,
        ]),
  );
}

/** All loads, by names such as `get`, `watch:idle` and `write:txn:puts`. */
export const RECIPES: ReadonlyMap<string, Recipe> = new Map([
  ...recipesOf('write:', COMMAND_LOADS),
  ...recipesOf('', CALL_LOADS),
]);
