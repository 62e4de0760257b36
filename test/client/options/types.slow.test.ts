/** Compiles programs against the built declarations: a call that is refused at run time is a type error. */

import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const ROOT = fileURLToPath(new URL('../../../../', import.meta.url));
const HEAD = [
  `import type { AnyStore, KeyEntry, RangeOptions, ScanOptions, Store } from ${JSON.stringify(join(ROOT, 'build/src/client.js'))};`,
  `import { type Collection, collection, type FindRangeOptions, type IndexOptions } from ${JSON.stringify(join(ROOT, 'build/src/layers/collections.js'))};`,
  `import { type Queue, queue } from ${JSON.stringify(join(ROOT, 'build/src/layers/queue.js'))};`,
  `import { z } from ${JSON.stringify(join(ROOT, 'node_modules/zod/index.js'))};`,
  `import { type Server, type ServerOptions, startServer, stringCodec } from ${JSON.stringify(join(ROOT, 'build/src/index.js'))};`,
  'declare const store: Store;',
  'interface User { email: string; age: number; home?: { city: string }; lines: { n: number }[]; boss?: User }',
  "const schema = z.object({ email: z.string(), age: z.number(), role: z.enum(['a']), at: z.date(), tags: z.array(z.string()) });",
  "const users = collection(store, 'u', { schema, indexes: { email: { unique: true }, role: {}, at: {}, tags: {}, adult: { by: (u) => u.age > 17 }, pair: { fields: ['email', 'age'] }, both: { by: (u) => [[u.age, u.email] as const] } } });",
  "const lines = collection<User>(store, 'l').withIds<[string, number]>();",
  "const page = { prefix: 'p/', limit: 1 };",
  "const own = { prefix: 'p/', requestId: 7 };",
];
const ACCEPTED = [
  "startServer(JSON.parse('')) satisfies Promise<Server>;",
  '(options: ServerOptions & { keys: string[] }): Promise<Server> => startServer(options);',
  "startServer({ path: 'p', codec: stringCodec }) satisfies Promise<Server<Store<string, string>>>;",
  "(options = { path: 'p', keys: 'utf8', codec: stringCodec } as const): Promise<Server<Store<string, string, string>>> => startServer(options);",
  '(jobs: Queue<User>): Queue<User> => ({ ...jobs, enqueueMany: (...args) => jobs.enqueueMany(...args) });',
  "[[{ payload: 1 }]].map(queue(store, 'q').enqueueMany);",
  'async (ids: Parameters<typeof users.deleteMany>[0]) => { for await (const id of ids) users.delete(id); };',
  '({ ...users, deleteMany: (...args) => users.deleteMany(...args) }) satisfies typeof users;',
  "store.scan('p/', { limit: 1, reverse: true });",
  "store.scan({ key: 'a', sortOrder: 'descend', minModRevision: 1 });",
  'store.scan(own);',
  '(shared: RangeOptions) => [store.scan(shared), store.range(shared), store.count(shared)];',
  'store satisfies { scan(options: ScanOptions): AsyncIterable<KeyEntry<Uint8Array | undefined>> };',
  "store.range('p/', { reverse: true });",
  "store.count('p/');",
  "store.deleteRange({ key: 'a', end: 'c' });",
  "store.scan('p/') satisfies AsyncIterable<KeyEntry<Uint8Array>>;",
  'store.scan(page) satisfies AsyncIterable<KeyEntry<Uint8Array>>;',
  "store.scan('p/', { keysOnly: true }) satisfies AsyncIterable<KeyEntry<undefined>>;",
  "store.auth.role('r').then(({ grants }) => store.auth.revoke('r', grants[0]));",
  '[store, store.withTextKeys(), store.withTupleKeys().withCodec({ encode: (_: User) => new Uint8Array(), decode: () => ({}) as User })] satisfies AnyStore[];',
  "collection<User>(store, 'u', { indexes: { email: { unique: true }, 'home.city': {}, 'lines.n': {}, 'boss.boss.home.city': {}, old: { by: (u) => u.age > 65 }, login: { fields: ['email', 'home.city'] } } }).find('old', true);",
  "collection<User>(store, 'u', { indexes: { email: { by: (u) => u.email.length } } }).findRange('email', { gte: 3 });",
  "collection<User, User, 'email' | 'old'>(store, 'u', { indexes: { email: {}, old: { by: (u) => u.age > 65 } } }).find('old', true);",
  "(indexes: Record<string, IndexOptions<User>>) => collection<User>(store, 'u', { indexes });",
  "<T,>(by: (value: T) => string) => collection<T>(store, 'u', { indexes: { key: { by } } }).find('key', 'a');",
  "collection(store, 'u', { indexes: { any: {} } }).find('any', 1);",
  "[users.find('email', 'a'), users.find('role', 'other'), users.findOne('tags', 'a'), users.count('adult', true), users.count()];",
  "[users.find('pair', 'a'), users.find('pair', ['a', 1]), users.find('both', [1]), users.findRange('at', { lt: new Date() })];",
  "[users.findRange('pair', { prefix: ['a'], gte: 1, limit: 5 }), users.count('pair', { gte: 'a' }), users.findRange('email')];",
  "(range: FindRangeOptions) => collection<User>(store, 'u').findRange('age', range);",
  "users satisfies Collection<z.input<typeof schema>, z.output<typeof schema>, 'email'>;",
  "users.findOne('email', 'a').then((found) => found!.id satisfies string | number);",
  "[users.get(['a', 1]), lines.list().then(({ entries }) => entries[0].id satisfies [string, number])];",
  "users.migrate((old: { mail: string }) => ({ email: old.mail, age: 0, role: 'a' as const, at: new Date(), tags: [] }));",
];
const REFUSED = [
  "startServer({ path: 'p', codec: stringCodec }).then((server) => server.store.put('a', 1));",
  "store.scan({ prefix: 'p/', offset: 1 });",
  "store.scan({ prefix: 'p/', limt: 1 });",
  "store.scan({ sortTarget: 'value' });",
  "store.scan('p/', { prefix: 'q/' });",
  "store.scan('a', 'z');",
  "store.range({ prefix: 'p/', startAfter: 'p/1' });",
  "store.count({ prefix: 'p/', limit: 1 });",
  "store.watch('p/');",
  "store.deleteRange('p/');",
  'store.deleteRange(page);',
  "store.txn({ then: [{ type: 'deleteRange', ...page }] });",
  'store.txn({ conditions: [], then: [] });',
  "store.txn({ compare: [{ key: 'a', version: 1, value: 'v' }], then: [] });",
  "store.txn({ compare: [{ key: 'a', exists: true, op: '!=' }], then: [] });",
  "store.batch([{ type: 'delete', key: 'a', prevKv: true }]);",
  "store.put('a', 'v', { NX: true });",
  "store.put('a', 'v', {}, {});",
  "store.lock('l', { timeout: 1 });",
  'store.leases.list({ trace: undefined });',
  "store.auth.grant('r', 'read', { key: 'a', prefix: 'p/' });",
  'store.scan({ keysOnly: Math.random() < 1 }) satisfies AsyncIterable<KeyEntry<Uint8Array>>;',
  "collection<User>(store, 'u', { indexes: { emial: { unique: true } } });",
  "collection<User>(store, 'u', { indexes: { age: {}, old: { by: (u) => u.age }, 'home.ctiy': {} } });",
  "collection<User>(store, 'u', { indexes: { login: { fields: ['email', 'aeg'] } } });",
  "collection(store, 'u', { schema, indexes: { emial: {} } });",
  "collection(store, 'u', { schema, indexes: { login: { fields: ['emial'] } } });",
  "users.find('email', 1);",
  "users.findOne('adult', 'yes');",
  "users.find('pair', ['a', 'b']);",
  "users.find('both', ['a']);",
  "users.findRange('at', { gte: '2020' });",
  "users.findRange('pair', { prefix: ['a'], gte: 'b' });",
  "users.count('tags', 1);",
  "lines.get([1, 'a']);",
];

test('TypeScript reports exactly the calls that the store rejects at run time', () => {
  const directory = temporaryDirectory();
  const lines = [...HEAD, ...ACCEPTED, ...REFUSED];
  writeFileSync(join(directory, 'calls.mts'), lines.join('\n'));
  const compilerOptions = {
    ...{ strict: true, noEmit: true, skipLibCheck: true, module: 'nodenext', target: 'esnext' },
    ...{ types: ['node'], typeRoots: [join(ROOT, 'node_modules/@types')] },
  };
  writeFileSync(join(directory, 'tsconfig.json'), JSON.stringify({ compilerOptions, files: ['calls.mts'] }));
  const { stdout } = spawnSync(join(ROOT, 'node_modules/.bin/tsc'), ['-p', directory, '--pretty', 'false'], {
    encoding: 'utf8',
  });
  const reported = [...stdout.matchAll(/calls\.mts\((\d+),/g)].map(([, line]) => lines[Number(line) - 1]);
  assert.equal([...new Set(reported)], REFUSED, stdout);
});

test.run();
