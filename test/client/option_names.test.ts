/**
 * Tests option names that are misspelt or borrowed from other stores. The store must reject them and suggest
 * the right name, and never treat them as "all keys".
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { open } from '../../src/index.ts';
import { test } from '../support/suite.ts';

/** Disables type checks, to simulate a plain JavaScript caller. */
// biome-ignore lint/suspicious/noExplicitAny: that is the point
type Loose = any;

const KEYS = ['order/1', 'user/1', 'user/2', 'user/3'];
const directory = mkdtempSync(join(tmpdir(), 'kvorum-names-'));
let store: Store;

test.before(async () => {
  store = await open({ path: join(directory, 'data') });
});
test.before.each(async () => {
  for (const key of KEYS) await store.put(key, 'x');
});
test.after(async () => {
  await store.close();
  rmSync(directory, { recursive: true });
});

async function keysOf(entries: AsyncIterable<{ readonly key: Uint8Array }>): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of entries) keys.push(Buffer.from(key).toString());
  return keys;
}

const removal = (bounds: object): Loose => ({ then: [{ type: 'deleteRange', ...bounds }] });

const REJECTED_CASES: readonly [call: (loose: Loose) => unknown, says: string][] = [
  [(s) => s.txn(removal({ prefixx: 'k1' })), 'has no option prefixx: use prefix'],
  [(s) => s.txn(removal({ prefix: undefined })), "use { prefix: '' } for all keys"],
  [(s) => s.deleteRange({ prefxi: 'k1' }), 'deleteRange has no option prefxi: use prefix'],
  [(s) => s.deleteRange({}), "use { prefix: '' } for all keys"],
  [(s) => s.deleteRange('user/'), 'deleteRange takes an object'],
  [(s) => s.txn(removal({})), "use { prefix: '' } for all keys"],
  [(s) => s.txn({ if: [{ key: 'a', exists: true }], then: [] }), 'txn has no option if: use compare'],
  [(s) => s.txn({ compare: [{ key: 'a', vesion: 1 }], then: [] }), 'has no option vesion: use version'],
  [(s) => s.put('a', 'x', { ttl: 5 }), 'put has no option ttl: use ttlMs, in milliseconds'],
  [(s) => s.put('a', 'x', { TTLms: 5 }), 'put has no option TTLms: use ttlMs'],
  [
    (s) => s.put('a', 'x', 1_000),
    'put takes an object with ttlMs, keepTtl, appendRevision, lease, ifAbsent, ifRevision, raw, signal, timeoutMs; got a number',
  ],
  [(s) => s.batch([{ type: 'put', key: 'a', value: 'x', ttl: 5 }]), 'has no option ttl'],
  [(s) => s.touch('user/1', 5), 'touch takes an object'],
  [(s) => s.touch('user/1', {}), 'touch needs ttlMs'],
  [(s) => s.get('user/1', { revison: 2 }), 'get has no option revison: use revision'],
  [(s) => keysOf(s.scan({ prefx: 'user/' })), 'scan has no option prefx: use prefix'],
  [(s) => s.range({ from: 'user/' }), 'range has no option from: use start'],
  [(s) => s.watch({ perfix: 'user/' }).next(), 'watch has no option perfix: use prefix'],
  [() => (open as Loose)('./x'), 'open takes an object with path'],
  [() => (open as Loose)({ dir: './x' }), 'open has no option dir: use path'],
];

test('rejects misspelled options and those of other stores, and suggests the right name', async () => {
  for (const [call, says] of REJECTED_CASES) {
    const error = await Promise.resolve(call(store)).then(
      () => undefined,
      (thrown: unknown) => thrown,
    );
    assert.instance(error, KvError, says);
    assert.is((error as KvError).code, 'INVALID_ARGUMENT');
    assert.match((error as KvError).message, says);
  }
  assert.equal(await keysOf(store.scan()), KEYS, 'nothing has happened');
});

test('ignores an unknown option when it is undefined', async () => {
  const loose: Loose = store;
  await loose.put('user/1', 'y', { ttl: undefined });
  assert.is((await store.getEntry('user/1'))?.expiresAtMs, undefined);
});

test('accepts a range given as a prefix or with the bound options of other stores', async () => {
  assert.equal(await keysOf(store.scan('user/')), KEYS.slice(1));
  assert.equal(await keysOf(store.scan({ gte: 'user/1', lt: 'user/3' })), ['user/1', 'user/2']);
  assert.equal(await keysOf(store.scan({ gt: 'user/1', lte: 'user/3' })), ['user/2', 'user/3']);
  assert.is(await store.count({ lte: 'order/1' }), 1);
  const { results } = await store.txn({ then: [{ type: 'deleteRange', gt: 'order/1', lte: 'user/2' }] });
  assert.equal(results, [{ type: 'delete', deleted: 2 }]);
  const { deleted, revision } = await store.deleteRange({ prefix: '' });
  assert.is(deleted, 2);
  assert.is((await store.range()).revision, revision);
  assert.equal(await keysOf(store.scan()), []);
});

test.run();
