/** Tests that imports, restores, the command line and REST write a collection through its rules. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { internalsOf } from '../../../src/client/internals.ts';
import { storedPrefixOf } from '../../../src/client/requests/key_range.ts';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { richCodec } from '../../../src/index.ts';
import { collectionKeyOf } from '../../../src/layers/collections/keys.ts';
import { Loader } from '../../../src/layers/collections/loader.ts';
import { collection } from '../../../src/layers/collections.ts';
import { startTestServer } from '../../api/conformance/one_server.ts';
import { RestClient } from '../../api/rest/rest_client.ts';
import { rejects } from '../../support/outcomes.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { idsOf, keysIn, raw, USERS } from './collection_lab.ts';

reuseCommandProcess();

interface User {
  email: string;
  tags?: string[];
}
const tag = { by: (user: User) => user.tags };
const UNIQUE = { field: { unique: true }, function: { unique: true, by: (user: User) => user.email } };

interface Lab {
  readonly store: Store;
  readonly rest: RestClient;
  /** Returns the status and all output. */
  cli(...args: string[]): Promise<[number | null, string]>;
  /** Notes the present state. The result brings it back by an import or an undo. */
  keep(way: 'import' | 'undo'): Promise<(isExact?: boolean) => Promise<[number | null, string]>>;
}

function served(title: string, run: (lab: Lab) => Promise<void>): void {
  test(title, async () => {
    const server = await startTestServer();
    const store = server.embedded();
    const cli: Lab['cli'] = async (...args) => {
      const { status, stdout, stderr } = await kvorum(['--endpoints', server.tcp, ...args]);
      return [status, stdout + stderr];
    };
    const keep: Lab['keep'] = async (way) => {
      const file = join(temporaryDirectory(), 'keys.jsonl');
      const { revision } = await store.range({ limit: 1 });
      if (way === 'import') await cli('export', file);
      const undo = ['restore', '--into-cluster', '--prefix', '', '--revision', `${revision}`, '--yes'];
      return (isExact) =>
        way === 'import'
          ? cli('import', file, ...(isExact ? ['--overwrite'] : []))
          : cli(...undo, ...(isExact ? ['--exact'] : []));
    };
    await run({ store, cli, keep, rest: new RestClient(server.tcp) }).finally(() => server.stop());
  });
}

const contentOf = async (store: Store) =>
  (await store.range()).entries.map(({ key, value }) => Buffer.concat([key, value]).toString('latin1'));

served(
  'finds no record by an entry that an import has taken from its source for it',
  async ({ store, cli }) => {
    const users = collection<User>(store, 'users', { indexes: { email: UNIQUE.function } });
    await users.put(1, { email: 'old' });
    const file = join(temporaryDirectory(), 'keys.jsonl');
    await cli('export', file);
    const lines = readFileSync(file, 'utf8').split('\n');
    writeFileSync(
      file,
      lines.map((line) => (line.includes('record') ? line.replace('old', 'new') : line)).join('\n'),
    );
    await users.clear();
    assert.is((await cli('import', file))[0], 0);
    assert.equal(
      [await idsOf(users.find('email', 'old')), await idsOf(users.find('email', 'new'))],
      [[], [1]],
    );
  },
);

for (const others of [[], [2]]) {
  served(
    `builds no index on the entries of an import that has only begun, beside ${others.length} records`,
    async ({ store }) => {
      const open = () => collection<User>(store, 'users', { indexes: { email: UNIQUE.function, tag } });
      await open().put(1, { email: 'a', tags: ['t'] });
      const { entries } = await store.range();
      const items = entries
        .map(({ key, value }) => ({ key: storedPrefixOf(key, internalsOf(store).limits), value }))
        .map((item) => ({ ...item, place: collectionKeyOf(item.key)! }));
      await store.batch(
        entries.map(({ key }) => ({ type: 'delete', key })),
        { raw: true },
      );
      const loader = new Loader(internalsOf(store).core);
      await loader.load(items.filter(({ place }) => place.section === 'index'));
      for (const id of others) await collection(store, 'users').put(id, {});
      await open().ready();
      assert.equal(await keysIn(store, 'index'), []);

      // The import can no longer read its entries back, and must not leave a unique value unclaimed.
      const outcomes = await loader.load(items.filter(({ place }) => place.section !== 'index'));
      assert.match(`${outcomes.at(-1)}`, 'only a program with the function of the index email');
      assert.is((await new Loader(internalsOf(store).core).load(items)).at(-1), 'written');
      await rejects(open().put(3, { email: 'a' }), 'UNIQUE_VIOLATION');
    },
  );
}

for (const way of ['import', 'undo'] as const) {
  for (const [kind, email] of Object.entries(UNIQUE)) {
    served(
      `names the record that an ${way} leaves out when its unique ${kind} is taken`,
      async ({ store, keep }) => {
        const users = collection<User>(store.withPrefix('app/'), 'users', { indexes: { email, tag } });
        for (const id of [1, 2]) await users.put(id, { email: `e${id}`, tags: ['t'] });
        const bringBack = await keep(way);
        await users.clear();
        await users.put(3, { email: 'e1' });
        const [status, said] = await bringBack();
        assert.is(status, 1, said);
        assert.match(
          said,
          /refused: the record 3 has "e1" in the unique index email of users, so the record 1 cannot/,
        );
        await rejects(users.put(4, { email: 'e2' }), 'UNIQUE_VIOLATION');
        assert.equal(
          [
            await idsOf(users.list()),
            await idsOf(users.findRange('email')),
            await idsOf(users.find('tag', 't')),
          ],
          [[2, 3], [3, 2], [2]],
        );
        await users.ready();
        assert.is((await users.check()).found, 0);
      },
    );
  }

  served(
    `leaves no entry when a tool deletes a record that an ${way} has replaced`,
    async ({ store, keep }) => {
      const users = collection<User>(store, 'users', { indexes: { email: UNIQUE.function } });
      await users.put(1, { email: 'a' });
      const bringBack = await keep(way);
      await users.put(1, { email: 'b' });
      assert.is((await bringBack(true))[0], 0);
      await collection(store, 'users').delete(1);
      await users.ready();
      assert.equal(await keysIn(store, 'index'), []);
    },
  );

  served(
    `lets an ${way} exchange unique values, and fill an index that is newer than its source`,
    async ({ store, keep }) => {
      const users = collection<User>(store, 'users', { indexes: { email: UNIQUE.field } });
      const write = (emails: Record<number, string>) =>
        store.transaction(async (tx) => {
          for (const id of Object.keys(emails)) await users.in(tx).delete(Number(id));
          for (const [id, email] of Object.entries(emails))
            await users.in(tx).put(Number(id), { email, tags: [email] });
        });
      await write(Object.fromEntries(Array.from({ length: 450 }, (_, id) => [id, `e${id}`])));
      const bringBack = await keep(way);
      await write({ 0: 'e449', 449: 'e0' });
      const next = collection<User>(store, 'users', { indexes: { email: UNIQUE.field, tags: {} } });
      await next.ready();
      const [status, said] = await bringBack(true);
      assert.is(status, 0, said);
      assert.equal(
        [
          (await next.findOne('email', 'e0'))?.id,
          await idsOf(next.find('tags', 'e0')),
          (await next.check()).found,
        ],
        [0, [0], 0],
      );
    },
  );

  served(
    `brings back every byte when an ${way} finds the collection, or only its entries, gone`,
    async ({ store, keep }) => {
      const indexes = { email: UNIQUE.function, tag, at: {} };
      const users = collection<User & { at: Date }>(store, 'users', { indexes, codec: richCodec() });
      for (const id of [1, 2, ['a', 3]])
        await users.put(id, { email: `e${id}`, tags: ['t', 'u'], at: new Date(7) });
      await store.put(['collection', 'mine', 'index', 'a'], Uint8Array.of(0xff), { raw: true });
      await store.put(['collection', 'mine', 'record', 1], Uint8Array.of(0xfe), { raw: true });
      const [before, bringBack] = [await contentOf(store), await keep(way)];
      for (const prefix of [['collection'], [...USERS, 'index']]) {
        await store.deleteRange({ prefix, raw: true });
        const [status, said] = await bringBack();
        assert.is(status, 0, said);
        if (prefix.length > 1) await users.ready();
        assert.equal(await contentOf(store), before);
      }
    },
  );
}

served(
  'builds the indexes again when an import has the records before the registry',
  async ({ store, cli }) => {
    const users = collection<User>(store, 'users', { indexes: { email: UNIQUE.field } });
    await users.put(1, { email: 'a' });
    const file = join(temporaryDirectory(), 'keys.jsonl');
    await cli('export', file);
    await users.drop();
    await collection(store, 'users').put(2, { email: 'b' });
    assert.is((await cli('import', file, '--dry-run'))[0], 0);
    assert.equal(await keysIn(store), ['record,2']);
    await cli('import', file, '--skip', '1');
    assert.equal(await idsOf(users.findRange('email')), [1, 2]);
    await users.update(1, () => ({ email: 'c' }));
    await users.put(3, { email: 'a' });
    writeFileSync(file, readFileSync(file, 'utf8').repeat(2));
    const { refused, refusals, derived } = JSON.parse(
      (await cli('--json', 'import', file, '--overwrite'))[1],
    );
    assert.equal([refused, refusals[0].key, derived], [2, '["collection", "users", "record", 1]', 2]);
  },
);

served('keeps the indexes when put and del write records, and refuses their keys', async ({ store, cli }) => {
  const users = collection<User>(store, 'users', { indexes: { email: UNIQUE.field, tag } });
  for (const id of [1, 2]) await users.put(id, { email: `e${id}`, tags: ['t'] }, { ttlMs: 600_000 });
  const key = (...parts: unknown[]) => [JSON.stringify([...USERS, ...parts]), '--tuple'];
  assert.is((await cli('put', ...key('record', 1), '{"email":"new","tags":["u"]}', '--keep-ttl'))[0], 0);
  assert.equal([(await users.findOne('email', 'new'))?.id, await idsOf(users.find('tag', 'u'))], [1, [1]]);
  assert.ok((await store.getEntry([...USERS, 'index', 'email', 'new']))!.expiresAtMs);
  assert.match((await cli('put', ...key('record', 3), '{"email":"e2"}'))[1], 'unique index email');
  assert.match((await cli('put', ...key('record', 3), '{email}'))[1], 'is not JSON');
  for (const args of [
    ['del', ...key('index', 'email', 'e2')],
    ['del', '--prefix', ...key('index')],
    ['put', ...key('indexes'), '[]'],
  ])
    assert.match((await cli(...args))[1], 'derives its index keys');
  assert.match((await cli('incr', ...key('record', 9)))[1], 'kvorum txn --raw');
  assert.is((await cli('incr', '--raw', ...key('record', 9)))[0], 0);
  assert.match((await cli('del', ...key('record', 2)))[1], 'deleted');
  assert.match((await cli('del', '--prefix', ...key('record')))[1], 'deleted 2');
  await users.ready();
  assert.equal(await keysIn(store, 'index'), []);
});

served('lists, checks, repairs and drops indexes from the command line', async ({ store, cli }) => {
  const view = store.withPrefix(['tenant', 7]);
  await collection<User>(view, 'users', { indexes: { email: UNIQUE.field, tag } }).put(1, { email: 'a' });
  await raw(view).put([...USERS, 'record', 1], { email: 'b' }, { raw: true });
  const command = (name: string, ...more: string[]) =>
    cli('collection', name, 'users', ...more, '--prefix', '["tenant", 7]', '--tuple');
  assert.match((await command('indexes'))[1], /email +unique +email +ready\ntag +plain +a function +ready/);
  const [status, said] = await command('check');
  assert.is(status, 1);
  assert.match(
    said,
    /missing: the index email lacks the record 1\nrecords: 1, problems: 2, repaired: 0\n.*--repair.*\n.*not checked.*: tag/,
  );
  assert.equal([(await command('check', '--repair'))[0], (await command('check'))[0]], [0, 0]);
  assert.equal([(await command('drop-index', 'tag'))[0], (await command('drop-index', 'tag'))[0]], [0, 2]);
  assert.match((await cli('collection', 'check', 'users'))[1], 'there is no collection "users"');
});

served(
  'writes a record through the rules when REST is asked to keep the indexes',
  async ({ store, rest }) => {
    const users = collection<User>(store, 'users', { indexes: { email: UNIQUE.field } });
    for (const id of [1, 2]) await users.put(id, { email: `e${id}` });
    const send = async (method: string, id: number, body?: object, headers = {}) => {
      const key = encodeURIComponent(Buffer.from(encodeTuple([...USERS, 'record', id])).toString('base64'));
      const response = await rest.request(`kv?keyBase64=${key}&keepIndexes=1`, {
        method,
        headers,
        ...(body && { body: JSON.stringify(body) }),
      });
      return `${response.status} ${Object(await response.json()).code ?? ''}`.trim();
    };
    const match = { 'if-match': `"${(await users.getEntry(1))!.revision}"` };
    assert.is(await send('PUT', 1, { email: 'e2' }, match), '409 UNIQUE_VIOLATION');
    assert.is(await send('PUT', 1, { email: 'new' }, match), '200');
    assert.match(await send('PUT', 1, { email: 'late' }, match), '412');
    assert.equal([await send('DELETE', 2), await send('DELETE', 2)], ['200', '404 NOT_FOUND']);
    assert.equal(await keysIn(store, 'index'), ['email,new']);
    await collection<User>(store, 'users', { indexes: { own: UNIQUE.function } }).ready();
    assert.is(await send('PUT', 1, { email: 'other' }), '400 INVALID_ARGUMENT');
  },
);

test.after(killAll);

served(
  'drops the index entries of records that were edited or removed in an export',
  async ({ store, cli }) => {
    const users = collection<User>(store, 'users', { indexes: { email: {} } });
    for (const id of [1, 2, 3]) await users.put(id, { email: `e${id}` });
    await users.ready();
    const file = join(temporaryDirectory(), 'keys.jsonl');
    await cli('export', file);
    const lines = readFileSync(file, 'utf8').replace('\\"e1\\"', '\\"z\\"').split('\n');
    writeFileSync(file, lines.filter((line) => !line.includes('\\"e2\\"')).join('\n'));
    await users.drop();
    assert.match((await cli('import', file))[1], 'if you edited it, remove its first line');
    writeFileSync(file, readFileSync(file, 'utf8').replace(/.*\n/, ''));
    const [status, said] = await cli('import', file);
    assert.is(status, 0, said);
    assert.equal([await users.count('email', {}), await idsOf(users.findRange('email'))], [2, [3, 1]]);
  },
);

test.run();
