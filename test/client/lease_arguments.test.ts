/** Tests that every call that takes a lease's id takes the lease too, in its types and when it runs. */
import { readdirSync, readFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import type { Lease } from '../../src/client/types/lease_types.ts';
import type { BatchOperation, PutOptions, Store, TxnCompare } from '../../src/client/types/store_types.ts';
import { open } from '../../src/embedded/open.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';

const PUT = { type: 'put', key: 'k', value: 'v' } as const;
type Use = (store: Store, lease: Lease) => Promise<unknown>;

/** Each attaches the key `k`, which exists, or the one key that it adds. */
const WRITES: Record<string, Use> = {
  put: (store, lease) => store.put('k', 'v', { lease }),
  'a conditional put': (store, lease) => store.put('new', 'v', { lease, ifAbsent: true }),
  'a put with appendRevision': (store, lease) => store.put('log/', 'v', { lease, appendRevision: true }),
  'a put through a view': (store, lease) => store.withPrefix('p/').put('k', 'v', { lease }),
  batch: (store, lease) => store.batch([{ ...PUT, lease }]),
  txn: (store, lease) => store.txn({ then: [{ ...PUT, lease }] }),
  'a nested txn': (store, lease) => store.txn({ then: [{ type: 'txn', then: [{ ...PUT, lease }] }] }),
  ignoreValue: (store, lease) => store.txn({ then: [{ type: 'put', key: 'k', ignoreValue: true, lease }] }),
  'tx.put': (store, lease) => store.transaction(async (tx) => tx.put('k', 'v', { lease })),
  'tx.batch': (store, lease) => store.transaction(async (tx) => tx.batch([{ ...PUT, lease }])),
};

/** Each returns true if it has used the lease, to which `k` is attached. */
const OTHERS: Record<string, Use> = {
  'a comparison': async (store, lease) =>
    (await store.txn({ compare: [{ key: 'k', lease }], then: [] })).succeeded,
  async 'leases.keepAlive'({ leases }, lease) {
    using kept = await leases.keepAlive(lease);
    return kept.id === lease.id;
  },
  'leases.timeToLive': async ({ leases }, lease) => (await leases.timeToLive(lease))?.id === lease.id,
  async 'leases.revoke'(store, lease) {
    await store.leases.revoke(lease);
    return (await store.get('k')) === undefined;
  },
  'leases.grant': async ({ leases }, lease) =>
    (await codeOf(leases.grant({ id: lease, ttlMs: 60_000 }))) === 'LEASE_EXISTS',
};

for (const [name, use] of Object.entries({ ...WRITES, ...OTHERS }))
  test(`${name} takes a granted, kept or looked-up lease, and no other object`, async () => {
    for (const form of ['granted', 'kept', 'looked up'] as const) {
      await using store = await open({ memory: true, strict: true });
      const granted = await store.leases.grant({ ttlMs: 60_000 });
      using kept = await store.leases.keepAlive(granted.id);
      const lease = { granted, kept, 'looked up': (await store.leases.timeToLive(granted.id))! }[form];
      await store.put('k', 'old', { lease: name in WRITES ? undefined : lease.id });
      const result = await use(store, lease);
      if (name in OTHERS) assert.is(result, true, form);
      else assert.is((await store.leases.timeToLive(lease.id, { keys: true }))?.keys.length, 1, form);
      if (name === 'leases.grant') continue;
      for (const wrong of [{}, { id: undefined }, { id: 7 }, { id: 0n }, Promise.resolve(lease), null])
        assert.is(await codeOf(use(store, wrong as never)), 'INVALID_ARGUMENT');
    }
  });

test('has a bare lease id in no public type but those of results', () => {
  const folder = new URL('../../../docs/reference/api/', import.meta.url);
  const owners = readdirSync(folder).flatMap((page) => {
    let owner = '';
    return readFileSync(new URL(page, folder), 'utf8')
      .split('\n')
      .flatMap((line) => {
        owner = /^(?:interface|type|(?:declare )?(?:class|function)) (\w+)/.exec(line)?.[1] ?? owner;
        return /\b(id|lease\w*)\??: bigint/i.test(line) ? owner : [];
      });
  });
  assert.equal(owners.sort(), ['ElectionLeader', 'Held', 'KeyEntry', 'Lease']);
});

test('keeps the type of lease in the named types, from which programs read it', () => {
  const options: PutOptions = { lease: 1n };
  const put: BatchOperation = { ...PUT, ...options };
  const compare: TxnCompare = { key: 'k', lease: 1n };
  const ids: (bigint | undefined)[] = [options.lease, put.lease, compare.lease];
  assert.equal(ids, [1n, 1n, 1n]);
});

test.run();
