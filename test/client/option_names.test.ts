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
import { test } from '../suite.ts';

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
  [(s) => s.txn(removal({ prefixx: 'k1' })), 'knows no prefixx: prefix is meant'],
  [(s) => s.txn(removal({ prefix: undefined })), "all keys are { prefix: '' }"],
  [(s) => s.deleteRange({ prefxi: 'k1' }), 'deleteRange knows no prefxi: prefix is meant'],
  [(s) => s.deleteRange({}), "all keys are { prefix: '' }"],
  [(s) => s.deleteRange('user/'), 'deleteRange takes an object'],
  [(s) => s.txn(removal({})), "all keys are { prefix: '' }"],
  [(s) => s.txn({ if: [{ key: 'a', exists: true }], then: [] }), 'txn knows no if: compare is meant'],
  [(s) => s.txn({ compare: [{ key: 'a', vesion: 1 }], then: [] }), 'knows no vesion: version is meant'],
  [(s) => s.put('a', 'x', { ttl: 5 }), 'put knows no ttl: ttlMs is meant, in milliseconds'],
  [(s) => s.put('a', 'x', { TTLms: 5 }), 'put knows no TTLms: ttlMs is meant'],
  [
    (s) => s.put('a', 'x', 1_000),
    'put takes an object with ttlMs, keepTtl, appendRevision, lease, signal, timeoutMs; this is a number',
  ],
  [(s) => s.batch([{ type: 'put', key: 'a', value: 'x', ttl: 5 }]), 'knows no ttl'],
  [(s) => s.touch('user/1', 5), 'touch takes an object'],
  [(s) => s.touch('user/1', {}), 'touch needs ttlMs'],
  [(s) => s.get('user/1', { levle: 'eventual' }), 'get knows no levle: level is meant'],
  [(s) => keysOf(s.scan({ prefx: 'user/' })), 'scan knows no prefx: prefix is meant'],
  [(s) => s.range({ from: 'user/' }), 'range knows no from: start is meant'],
  [(s) => s.watch({ perfix: 'user/' }).next(), 'watch knows no perfix: prefix is meant'],
  [() => (open as Loose)('./x'), 'open takes an object with path'],
  [() => (open as Loose)({ dir: './x' }), 'open knows no dir: path is meant'],
];

test('misspelt options, and those of other stores, are refused with the word that is meant', async () => {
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

test('what resembles nothing is passed over, as is what is undefined', async () => {
  const loose: Loose = store;
  await loose.put('user/1', 'y', { requestId: 7, ttl: undefined });
  assert.is((await store.getEntry('user/1'))?.expiresAtMs, undefined);
  await loose.batch([{ type: 'put', key: 'user/1', value: 'z', table: 'users' }]);
});

test('ranges by a prefix alone, and by the bounds that other stores have', async () => {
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
