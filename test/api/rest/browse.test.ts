/** The tree, the search and the history over REST, and `whoami`. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import { collection } from '../../../src/layers/collections.ts';
import { test } from '../../support/suite.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

type Run = (rest: RestClient, store: Store, node: TestServer) => Promise<void>;

const withNode = (run: Run, config?: ConfigInput) => async (): Promise<void> => {
  const node = await startTestServer(config);
  await run(new RestClient(node.tcp), node.server.store, node).finally(() => node.stop());
};

const putAll = (store: Store, keys: readonly string[]) =>
  store.batch(keys.map((key) => ({ type: 'put', key, value: `of ${key}` })));

/** Follows all pages, and marks folders with `+`. */
async function listed(rest: RestClient, path: string, options: RequestInit = {}): Promise<string[]> {
  const names: string[] = [];
  for (let next: string | undefined = ''; next !== undefined;) {
    const page = await rest.json(`${path}&startBase64=${next}`, options);
    for (const { key, isFolder } of page.items) names.push(isFolder ? `${key}+` : key);
    next = page.nextBase64;
  }
  return names;
}

test(
  'lists each child of a prefix once, whatever the delimiter and the page size',
  withNode(async (rest, store) => {
    const words = (minLength: number, maxLength: number) =>
      fc.string({ unit: fc.constantFrom('a', '/', '0', ':'), minLength, maxLength });
    const keys = [...new Set(await fc.sample(words(1, 6), { numRuns: 400 }))].sort();
    await putAll(store, keys);
    const lists = async (prefix: string, delimiter: string, limit: number): Promise<void> => {
      const children = keys
        .filter((key) => key.startsWith(prefix))
        .map((key) => {
          const at = delimiter === '' ? -1 : key.indexOf(delimiter, prefix.length);
          return at < 0 ? key : `${key.slice(0, at)}${delimiter}+`;
        });
      const path = `tree?prefix=${prefix}&delimiter=${delimiter}&limit=${limit}`;
      assert.equal(await listed(rest, path), [...new Set(children)]);
    };
    await fc.assert(fc.property(words(0, 2), words(0, 2), fc.integer({ min: 5, max: 70 }), lists), {
      numRuns: 25,
    });
  }),
);

test(
  'skips a large folder, and continues a search when a page is empty',
  withNode(async (rest, store) => {
    for (let i = 0; i < 11; i++)
      await putAll(
        store,
        Array.from({ length: 1_000 }, (_, j) => `a/${i}.${j}`),
      );
    await putAll(store, ['b/needle']);
    await store.put(['c/d', 1], '');
    const { items, examined } = await rest.json('tree');
    assert.equal(
      items,
      ['\x02c/d\0', 'a/', 'b/'].map((key) => ({ key, isFolder: true })),
    );
    assert.ok(examined < 100);
    assert.equal((await rest.json('search?contains=needle')).items, []);
    assert.equal(await listed(rest, 'search?contains=needle'), ['b/needle']);
    assert.equal(await listed(rest, 'search?contains=of b&inValues'), ['b/needle']);
    assert.equal(await listed(rest, 'search?contains=of b'), []);
    await rest.json('search?contains=', {}, 400);
  }),
);

test(
  'lists the history across deletions, in pages, and only what is retained after a compaction',
  withNode(async (rest, store) => {
    const changes: string[] = [];
    for (const value of ['a', 'b', undefined, 'c', undefined, 'd', 'e']) {
      const { revision } = await rest.json(
        'kv/k',
        value ? { method: 'PUT', body: value } : { method: 'DELETE' },
      );
      changes.unshift(`${revision} ${value ? 'put' : 'delete'} ${value ?? ''}`);
      await store.put('other', '');
    }
    const history = async (limit: number): Promise<string[]> => {
      const found: string[] = [];
      for (let next: number | undefined = 0; next !== undefined;) {
        const page = await rest.json(`history?key=k&limit=${limit}&revision=${next}`);
        assert.ok(page.versions.length <= limit);
        for (const { revision, type, previewBase64 } of page.versions)
          found.push(`${revision} ${type} ${atob(previewBase64)}`);
        next = page.nextRevision;
      }
      return found;
    };
    for (const limit of [1, 2, 3, 100]) assert.equal(await history(limit), changes);
    assert.equal((await rest.json('history?key=never')).versions, []);
    await rest.post(`compact?revision=${Number.parseInt(changes[3]!, 10) + 1}`);
    for (const limit of [1, 100]) assert.equal((await history(limit)).slice(0, 3), changes.slice(0, 3));
    assert.not.ok((await history(100)).includes(changes[5]!));
    await rest.json('history', {}, 400);
  }),
);

test(
  'shows when a key expires, and when each of its versions was written',
  withNode(async (rest, store) => {
    const fromMs = Date.now();
    await store.put('k', '', { ttlMs: 3_600_000 });
    const { expiresAtMs } = (await store.getEntry('k'))!;
    assert.equal((await rest.json('tree')).items, [{ key: 'k', isFolder: false, expiresAtMs }]);
    const [{ timeMs }] = (await rest.json('history?key=k')).versions;
    assert.ok(timeMs > fromMs - 1_000 && timeMs < Date.now() + 1_000, `${timeMs}`);
  }),
);

test(
  "deletes a folder, keeps a collection's indexes, and refuses an empty prefix",
  withNode(async (rest, store) => {
    const remove = (query: string, status = 200) => rest.json(`tree?${query}`, { method: 'DELETE' }, status);
    const below = (section: string): string =>
      `prefixBase64=${Buffer.from(encodeTuple(['collection', 'c', section])).toString('base64url')}`;
    await putAll(store, ['a/1', 'a/b/2', 'a0']);
    for (const query of ['', 'prefix=', 'prefix=a/&dryRun=1']) await remove(query, 400);
    assert.is((await remove('prefix=a/')).deleted, 2);
    assert.equal(await listed(rest, 'tree?'), ['a0']);
    const records = collection(store, 'c', { indexes: { n: {} } });
    await records.put(1, { n: 1 });
    await remove(below('index'), 400);
    assert.is((await remove(below('record'))).deleted, 1);
    assert.is(await store.count(['collection', 'c', 'index']), 0);
  }),
);

test(
  'selects what the clients select when a prefix is a tuple, and bytes when it is text that decodes as one',
  withNode(async (rest, store) => {
    const prefix = `prefixBase64=${Buffer.from(encodeTuple(['a'])).toString('base64url')}`;
    for (const key of [['a'], ['a', 1], ['a\0b', 1], '!größe/', '!größe/x']) await store.put(key, 'v');
    assert.equal(await rest.json(`count?${prefix}`), { count: 1 });
    for (const path of ['tree?', 'search?contains=v&inValues&'])
      assert.is((await listed(rest, path + prefix)).length, 1);
    const { items } = await rest.json('tree?counted=1');
    assert.equal(
      items.map(({ keys }: { keys?: number }) => keys),
      [undefined, 1, 1, 2],
    );
    assert.is((await rest.json(`tree?${prefix}`, { method: 'DELETE' })).deleted, 1);
    assert.is((await rest.json('tree?prefix=!größe/', { method: 'DELETE' })).deleted, 2);
  }),
);

test(
  'reveals only readable keys when a user has rights on some',
  withNode(async (rest, store, node) => {
    const { auth } = store;
    await putAll(store, ['a/1', 'a/2', 'a/sub/3', 'b/1', 'c/1', 'c/2', 'd/1']);
    await auth.addUser('root', 'pw');
    await auth.grantRole('root', 'root');
    await auth.addUser('ann', 'pw');
    await auth.addRole('some');
    await auth.grant('some', 'read', { prefix: 'a/' });
    await auth.grant('some', 'read', { start: 'a/sub', end: 'a1' });
    await auth.grant('some', 'readwrite', { key: 'c/2' });
    await auth.grant('some', 'write', { prefix: 'd/' });
    await auth.grantRole('ann', 'some');
    assert.equal((await rest.json('whoami')).readable, [{ startBase64: '', endBase64: '' }]);
    await auth.enable();
    const { token } = await rest.json('login', {
      method: 'POST',
      headers: { authorization: `Basic ${btoa('ann:pw')}` },
    });
    const ann = { headers: { authorization: `Bearer ${token}` } };
    assert.equal(await listed(rest, 'tree?limit=1', ann), ['a/+', 'c/+']);
    assert.equal(await listed(rest, 'tree?prefix=c/', ann), ['c/2']);
    assert.equal(await listed(rest, 'search?contains=1', ann), ['a/1']);
    await rest.json('history?key=b/1', ann, 403);
    assert.equal(await rest.json('count', ann), { count: 4 });
    await rest.json('count?revision=2', ann, 400);
    assert.equal(
      (await rest.json('tree?counted=1', ann)).items.map(({ keys }: { keys: number }) => keys),
      [3, 1],
    );
    await rest.json('tree?prefix=c/', { ...ann, method: 'DELETE' }, 403);
    const { remainingMs, ...caller } = await rest.json('whoami', ann);
    const range = (start: string, end: string) => ({ startBase64: btoa(start), endBase64: btoa(end) });
    assert.ok(remainingMs > 0);
    assert.equal(caller, {
      user: 'ann',
      roles: ['some'],
      readable: [range('a/', 'a1'), range('c/2', 'c/2\0')],
      writable: [range('c/2', 'c/2\0'), range('d/', 'd0')],
    });
    const denied = await fetch(`http://${node.tcp}/v1/tree`, { headers: { 'x-requested-with': 'page' } });
    assert.equal([denied.status, denied.headers.get('www-authenticate')], [401, 'Bearer realm="kvorum"']);
  }),
);

test(
  'charges a listing once, however many scans it takes',
  withNode(
    async (rest, store) => {
      await putAll(
        store,
        Array.from({ length: 1_000 }, (_, i) => `k${i}`),
      );
      const { items, nextBase64 } = await rest.json('tree?limit=1000');
      assert.equal([items.length, nextBase64], [1_000, undefined]);
    },
    { rates: { addressRequestsPerSecond: 1 } },
  ),
);

test.run();
