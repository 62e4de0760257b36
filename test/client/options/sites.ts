/** Every place where a store's calls take an object, and a sample value for every option. */

import { internalsOf } from '../../../src/client/internals.ts';
import type { Store, Transaction } from '../../../src/client/types/store_types.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { itemsOf, LEASE } from './world.ts';

/** The arguments from the object on, unchecked as those of a JavaScript caller. */
type Rest = [options: never];
type Call = (...rest: Rest) => unknown;

export interface Site {
  /** `Interface.method`, and after a space the nested object, if any. */
  readonly name: string;
  /** Does what must precede the call, and returns the call. */
  readonly prepare: (store: Store) => Call | Promise<Call>;
  /** What the object needs in any case. */
  readonly base?: object;
  /** For an option whose sample does not fit: an object without its effect and one with it. */
  readonly pairs?: Readonly<Record<string, readonly [object, object]>>;
  /** Options that are accepted only where they cannot change the outcome. */
  readonly inert?: readonly string[];
}

export const SAMPLES: Readonly<Record<string, unknown>> = {
  ...{ key: 'p/1', prefix: 'p/', start: 'p/2', end: 'p/2', gte: 'p/2', gt: 'p/2', lt: 'p/2', lte: 'p/2' },
  ...{ minModRevision: 5, maxModRevision: 5, minCreateRevision: 5, maxCreateRevision: 5 },
  ...{ limit: 2, reverse: true, sortOrder: 'descend', sortTarget: 'value', keysOnly: true, countOnly: true },
  ...{ level: 'eventual', revision: 4, atTimeMs: 1, fromRevision: 2, prevKv: true, compactRevision: 5 },
  ...{ value: 'other', ttlMs: 90_000, ttl: '90s', lease: LEASE, by: 5, id: 9n, keys: true, physical: true },
  ...{ maxBytes: 1_000, maxKeys: 1_000, maxRequestsPerSecond: 1_000, member: 5, byNode: true },
  ...{ ifAbsent: true, ifRevision: 3, maxAttempts: 1, withState: true, cursor: 'of the first page' },
  ...{
    raw: true,
    stale: true,
    keepTtl: true,
    appendRevision: true,
    withTotal: true,
    permission: 'write',
    type: 'other',
    signal: AbortSignal.abort(),
  },
};

const site = (
  name: string,
  call: (store: Store, ...rest: Rest) => unknown,
  more: Partial<Site> = {},
): Site => ({
  name,
  prepare:
    (store) =>
    (...rest) =>
      call(store, ...rest),
  ...more,
});
const pair = (base: object, change: object): [object, object] => [base, { ...base, ...change }];

const PUT = { type: 'put', key: 'leased', value: 'w' } as const;
const FALSE = [{ key: 'a', exists: false }];
const TXN = {
  base: { then: [] },
  pairs: {
    compare: pair({ then: [] }, { compare: FALSE }),
    then: pair({ then: [] }, { then: [PUT] }),
    else: pair({ compare: FALSE, then: [] }, { else: [PUT] }),
  },
};
const TOTALS = {
  withTotal: pair({ limit: 1 }, { withTotal: true }),
};
/** An existing key without an expiry gets none. */
const keeping = (base: object) => ({ keepTtl: pair({ ...base, ttlMs: 90_000 }, { keepTtl: true }) });
const INCREMENT = { type: 'increment', key: 'a' };
const BOUNDED = { base: { end: 'zz' } };

function operation(method: 'txn' | 'batch', base: { type: string }, pairs: Site['pairs'] = {}): Site {
  const other = base.type === 'delete' ? PUT : { type: 'delete', key: 'z' };
  return site(
    `Store.${method} ${base.type}`,
    (store, one) => (method === 'txn' ? store.txn({ then: [one] }) : store.batch([one])),
    { base, pairs: { type: [base, other], ...pairs } },
  );
}
const withType = (type: string, pairs: NonNullable<Site['pairs']>): Site['pairs'] =>
  Object.fromEntries(
    Object.entries(pairs).map(([name, [without, changed]]) => [
      name,
      [
        { type, ...without },
        { type, ...changed },
      ],
    ]),
  );
const typed = (type: string, fields: object): { type: string } => ({ type, ...fields });

/** Each pair is a comparison that holds and one that does not. */
const COMPARISONS = {
  key: pair({ key: 'a', version: 1 }, { key: 'p/1' }),
  end: pair({ key: 'a', version: 1 }, { end: 'z' }),
  prefix: pair({ prefix: 'a', version: 1 }, { prefix: 'p/' }),
  op: pair({ key: 'a', version: 1 }, { op: '>' }),
  value: pair({ key: 'a', value: '1' }, { value: '2' }),
  version: pair({ key: 'a', version: 1 }, { version: 2 }),
  modRevision: pair({ key: 'a', modRevision: 2 }, { modRevision: 3 }),
  createRevision: pair({ key: 'a', createRevision: 2 }, { createRevision: 3 }),
  lease: pair({ key: 'a', lease: 0n }, { lease: LEASE }),
  exists: pair({ key: 'a', exists: true }, { exists: false }),
  unchangedSince: pair({ prefix: 'p/', unchangedSince: 7 }, { unchangedSince: 6 }),
};

/** The objects inside transactions and batches, which JSON bodies have too. */
export const BODY_SITES: readonly Site[] = [
  site('Store.txn request', (store, request) => store.txn(request), { ...TXN, inert: ['type'] }),
  site('Store.txn comparison', (store, one) => store.txn({ compare: [one], then: [] }), {
    base: { key: 'a', version: 1 },
    pairs: COMPARISONS,
  }),
  operation('txn', PUT, {
    ignoreValue: pair(PUT, { value: undefined, ignoreValue: true }),
    ignoreLease: pair(PUT, { ignoreLease: true }),
    ...keeping(PUT),
  }),
  operation('txn', INCREMENT, { key: pair(INCREMENT, { key: 'z' }), ...keeping(INCREMENT) }),
  operation('txn', typed('delete', { key: 'a' })),
  operation('txn', typed('deleteRange', { ...BOUNDED.base, prefix: '' }), {
    key: pair(typed('deleteRange', { key: 'a' }), { key: 'z' }),
  }),
  operation('txn', typed('get', { key: 'z' })),
  operation('txn', typed('range', {}), withType('range', TOTALS)),
  operation('txn', typed('touch', { key: 'a', ttlMs: 0 })),
  operation('txn', typed('txn', TXN.base), withType('txn', TXN.pairs)),
  operation('batch', PUT, keeping(PUT)),
  operation('batch', typed('delete', { key: 'a' })),
];

async function watched(store: Store, watch: AsyncIterable<unknown>): Promise<unknown> {
  const keys = ['a', 'p/1', 'p/2', 'p/3', 'z', 'zzz'];
  const events = itemsOf(watch, 2);
  const write = async (): Promise<void> => {
    await new Promise((resolve) => setImmediate(resolve));
    for (const value of ['1', '2']) await store.batch(keys.map((key) => ({ type: 'put', key, value })));
  };
  // A refused watch writes nothing.
  const isRefused = await Promise.race([events.then(() => false), new Promise((done) => setImmediate(done))]);
  if (isRefused === undefined) await write();
  return events;
}

const WATCH_ENDS = { end: pair({}, { end: 'b' }), lt: pair({}, { lt: 'b' }), lte: pair({}, { lte: 'a' }) };

/** Returns a change of `a` that another write overtakes the first time. */
function conflictingOnce(store: Store): () => Promise<string> {
  let runs = 0;
  return async () => {
    // The mark lets the put pass the update, as another store's would.
    if (runs++ === 0) await store.put('a', 'overtaken', internalsOf(store).core.order.hasTicket);
    return 'w';
  };
}

const buffered = (
  method: string,
  call: (tx: Transaction, ...rest: Rest) => unknown,
  more?: Partial<Site>,
): Site =>
  site(`Transaction.${method}`, (store, ...rest) => store.transaction((tx) => call(tx, ...rest)), more);

function contention(
  name: string,
  acquire: (
    store: Store,
    ...rest: Rest
  ) => ReturnType<Store['lock']> | ReturnType<ReturnType<Store['election']>['campaign']>,
): Site {
  return {
    name,
    async prepare(store) {
      const kept = await store.leases.keepAlive(LEASE);
      return async (...rest) => {
        // The sample of `lease` is an id, and these calls take the lease that is kept alive.
        if (Object(rest[0]).lease === LEASE) rest[0] = { lease: kept } as never;
        await using held = await acquire(store, ...rest);
        return (await store.leases.timeToLive(held.lease))?.ttlMs;
      };
    },
  };
}

function ofLeader(name: 'proclaim' | 'resign'): Site {
  return {
    name: `Leadership.${name}`,
    async prepare(store) {
      const held = await store.election('e').campaign('me', { lease: await store.leases.keepAlive(LEASE) });
      return (...rest) => (name === 'resign' ? held.resign(...rest) : held.proclaim('next', ...rest));
    },
  };
}

const ALARM = { type: 'nospace', member: 1 } as const;
const KEYS = { start: '', end: 'zz' };

export const SITES: readonly Site[] = [
  site('Store.get', (store, ...rest) => store.get('p/1', ...rest)),
  site('Store.getEntry', (store, ...rest) => store.getEntry('p/1', ...rest)),
  site('Store.put', (store, ...rest) => store.put('a', 'w', ...rest), { pairs: keeping({}) }),
  site('Store.delete', (store, ...rest) => store.delete('a', ...rest)),
  site('Store.deleteRange', (store, ...rest) => store.deleteRange(...rest), BOUNDED),
  site('Store.touch', (store, ...rest) => store.touch('a', ...rest), { base: { ttlMs: 0 } }),
  site('Store.increment', (store, ...rest) => store.increment('a', ...rest), { pairs: keeping({}) }),
  site('Store.batch', (store, ...rest) => store.batch([PUT], ...rest)),
  site('Store.txn', (store, ...rest) => store.txn({ then: [PUT] }, ...rest)),
  site('Store.scan', (store, ...rest) => itemsOf(store.scan(...rest)), { inert: ['sortTarget'] }),
  site('Store.range', (store, ...rest) => store.range(...rest), { pairs: TOTALS }),
  site('Store.count', (store, ...rest) => store.count(...rest), {
    inert: ['reverse', 'sortOrder', 'sortTarget', 'keysOnly', 'withTotal', 'countOnly'],
  }),
  site('Store.watch', (store, ...rest) => watched(store, store.watch(...rest)), { pairs: WATCH_ENDS }),
  site('Store.watchRevisions', (store, ...rest) => watched(store, store.watchRevisions(...rest)), {
    // The history of `a` ends before the store's does.
    pairs: { ...WATCH_ENDS, progressMs: pair({ key: 'a', fromRevision: 2 }, { progressMs: 10 }) },
  }),
  site('Store.getMany', (store, ...rest) => store.getMany(['a', 'p/1'], ...rest)),
  {
    name: 'Store.page',
    async prepare(store) {
      const { cursor } = await store.page({ limit: 1 });
      return (...rest) => {
        if (Object(rest[0]).cursor === SAMPLES['cursor']) rest[0] = { cursor } as never;
        return store.page(...rest);
      };
    },
  },
  site('Store.update', (store, ...rest) => store.update('a', conflictingOnce(store), ...rest)),
  site('Store.transaction', (store, ...rest) => {
    const change = conflictingOnce(store);
    return store.transaction((tx) => tx.update('a', change), ...rest);
  }),
  buffered('put', (tx, ...rest) => tx.put('a', 'w', ...rest), { pairs: keeping({}) }),
  buffered('delete', (tx, ...rest) => Reflect.apply(tx.delete, tx, ['a', ...rest])),
  buffered('deleteRange', (tx, ...rest) => tx.deleteRange(...rest), BOUNDED),
  buffered('batch', (tx, ...rest) => Reflect.apply(tx.batch, tx, [[PUT], ...rest])),
  buffered('touch', (tx, ...rest) => tx.touch('a', ...rest), { base: { ttlMs: 0 } }),
  buffered('increment', (tx, ...rest) => tx.increment('a', ...rest), { pairs: keeping({}) }),
  buffered('add', (tx, ...rest) => tx.add('a', ...rest), { pairs: keeping({}) }),
  buffered('update', (tx, ...rest) => tx.update('a', () => 'w', ...rest)),
  site(
    'Store.snapshot',
    async (store, ...rest) => (await itemsOf((await store.snapshot(...rest)).chunks)).length > 0,
  ),
  contention('Store.lock', (store, ...rest) => store.lock('l', ...rest)),
  site('Store.election', (store, ...rest) => typeof Reflect.apply(store.election, store, ['e', ...rest])),
  contention('Election.campaign', (store, ...rest) => store.election('e').campaign('me', ...rest)),
  site('Election.leader', (store, ...rest) => store.election('e').leader(...rest)),
  {
    name: 'Election.observe',
    async prepare(store) {
      await store.election('e').campaign('me', { lease: await store.leases.keepAlive(LEASE) });
      return (...rest) => itemsOf(store.election('e').observe(...rest), 1);
    },
  },
  {
    name: 'Lock.release',
    prepare: async (store) => (await store.lock('l', { lease: await store.leases.keepAlive(LEASE) })).release,
  },
  ofLeader('proclaim'),
  ofLeader('resign'),
  site(
    'StoreLeases.grant',
    async ({ leases }, ...rest) => {
      const { id, ttlMs } = await leases.grant(...rest);
      return [id === SAMPLES['id'], ttlMs];
    },
    { base: { ttlMs: 60_000 } },
  ),
  site('StoreLeases.revoke', ({ leases }, ...rest) => leases.revoke(LEASE, ...rest)),
  site('StoreLeases.keepAlive', async ({ leases }, ...rest) =>
    (await leases.keepAlive(LEASE, ...rest)).close(),
  ),
  site('StoreLeases.timeToLive', ({ leases }, ...rest) => leases.timeToLive(LEASE, ...rest)),
  site('StoreLeases.list', ({ leases }, ...rest) => leases.list(...rest)),
  ...(['enable', 'disable', 'rotate', 'status', 'users', 'roles'] as const).map((method) =>
    site(`StoreAuth.${method}`, ({ auth }, ...rest) => auth[method](...rest)),
  ),
  ...(['user', 'deleteUser', 'role', 'addRole', 'deleteRole'] as const).map((method) =>
    site(`StoreAuth.${method}`, ({ auth }, ...rest) => auth[method]('u', ...rest)),
  ),
  ...(['addUser', 'changePassword'] as const).map((method) =>
    site(`StoreAuth.${method}`, ({ auth }, ...rest) => auth[method]('u', undefined, ...rest)),
  ),
  ...(['grantRole', 'revokeRole'] as const).map((method) =>
    site(`StoreAuth.${method}`, ({ auth }, ...rest) => auth[method]('u', 'r', ...rest)),
  ),
  ...(['grantAction', 'revokeAction'] as const).map((method) =>
    site(`StoreAuth.${method}`, ({ auth }, ...rest) => auth[method]('r', 'quotas', ...rest)),
  ),
  site('StoreAuth.grant', ({ auth }, ...rest) => auth.grant('r', 'write', KEYS, ...rest)),
  site('StoreAuth.grant keys', ({ auth }, keys) => auth.grant('r', 'write', keys), {
    ...BOUNDED,
    inert: ['permission'],
  }),
  site('StoreAuth.revoke', ({ auth }, ...rest) => auth.revoke('r', KEYS, ...rest)),
  site('StoreAuth.revoke keys', ({ auth }, keys) => auth.revoke('r', keys), BOUNDED),
  ...(['alarms', 'quotas'] as const).map((method) =>
    site(`StoreMaintenance.${method}`, ({ maintenance }, ...rest) => maintenance[method](...rest)),
  ),
  site(
    'StoreMaintenance.hash',
    async ({ maintenance }, ...rest) => (await maintenance.hash(...rest)).differing,
  ),
  site('StoreMaintenance.nodeHash', async ({ maintenance }, ...rest) => ({
    ...(await maintenance.nodeHash(...rest)),
    hash: '',
  })),
  site('StoreMaintenance.compact', ({ maintenance }, ...rest) => maintenance.compact(3, ...rest)),
  site(
    'StoreMaintenance.reclaim',
    async ({ maintenance }, ...rest) => (await maintenance.reclaim(...rest)).compactRevision,
    {
      pairs: {
        keepHistory: pair({}, { keepHistory: true }),
        onProgress: pair({}, { onProgress: () => Promise.reject(new KvError('CANCELLED', 'enough')) }),
      },
    },
  ),
  site('StoreMaintenance.changeAlarm', ({ maintenance }, ...rest) =>
    maintenance.changeAlarm('clear', ALARM, ...rest),
  ),
  site(
    'StoreMaintenance.changeAlarm alarm',
    ({ maintenance }, alarm) => maintenance.changeAlarm('raise', alarm),
    {
      base: ALARM,
      pairs: { type: pair(ALARM, { type: 'corrupt' }) },
      inert: ['byNode'],
    },
  ),
  site('StoreMaintenance.setQuota', ({ maintenance }, ...rest) => maintenance.setQuota('q', {}, ...rest)),
  site(
    'StoreMaintenance.setQuota settings',
    async ({ maintenance }, quota) => void (await maintenance.setQuota('q', quota)),
  ),
  site('StoreMaintenance.removeQuota', ({ maintenance }, ...rest) => maintenance.removeQuota('q', ...rest)),
  ...BODY_SITES,
];
