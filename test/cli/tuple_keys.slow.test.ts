/** Tests tuple keys: their syntax, and the key commands as processes against one node. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { shownKey, shownTuple } from '../../src/cli/keys/key_syntax.ts';
import { connect } from '../../src/client/connect.ts';
import { parseTuple, tupleWordAt } from '../../src/client/requests/tuple_syntax.ts';
import { encodeTuple } from '../../src/client/requests/tuples.ts';
import { open } from '../../src/embedded/open.ts';
import { collection } from '../../src/layers/collections.ts';
import { queue } from '../../src/layers/queue.ts';
import { freePorts } from '../support/free_ports.ts';
import { codeOfSync } from '../support/outcomes.ts';
import {
  Command,
  killAll,
  kvorum,
  reuseCommandProcess,
  serve,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

reuseCommandProcess();
test.after(() => killAll());

const TUPLE = { tuple: true };

test('parses a printed tuple back to the same key, whatever its parts', async () => {
  const text = fc.oneof(fc.string({ unit: 'binary' }), fc.constant('\n\x7f\x9b\u2028\u202e", 1'));
  const part = fc.oneof(text, fc.double(), fc.integer(), fc.bigInt(), fc.boolean(), fc.uint8Array());
  await fc.assert(
    fc.property(fc.array(part, { minLength: 1 }), (tuple) => {
      const shown = shownTuple(encodeTuple(tuple), TUPLE)!;
      assert.not.match(shown, /[\p{Cc}\u2028\u202e]/u);
      assert.equal(parseTuple(shown), [...tuple]);
      assert.is(tupleWordAt(`get ${shown} x`, 4), shown);
    }),
    { numRuns: 500, seed: 37 },
  );
});

test('rejects text that is no tuple, and an integer that would be rounded', () => {
  const wrong = [
    '',
    'users',
    '[users]',
    '["a",]',
    '[null]',
    '[[1]]',
    '[0x0]',
    '[1.5n]',
    '[01]',
    '[1 2]',
    '[1]x',
  ];
  for (const input of [...wrong, '[9007199254740993]'])
    assert.is(
      codeOfSync(() => parseTuple(input)),
      'INVALID_ARGUMENT',
      input,
    );
});

test('reads, writes, watches and deletes the keys of a program when given --tuple', async () => {
  const [clientPort, peerPort] = await freePorts(2);
  const node = await serve({
    data: `${temporaryDirectory()}/node`,
    clientPort: clientPort!,
    peerPort: peerPort!,
  });
  const env = { KVORUM_ENDPOINTS: node.endpoint };
  const run = async (status: number, ...args: string[]): Promise<string> => {
    const ended = await kvorum([...args, '--tuple'], { env });
    assert.is(ended.status, status, ended.stderr);
    return status === 0 ? ended.stdout : ended.stderr;
  };
  await using store = await connect({ endpoints: [node.endpoint] });
  await store.put(['users', 10], 'ten');
  await store.put(['users'], 'parent');
  await store.put('plain', 'text');
  await run(0, 'put', '["users",9,7n,0x00ff]', 'nine');
  assert.is(Buffer.from((await store.get(['users', 9, 7n, Uint8Array.of(0, 255)]))!).toString(), 'nine');

  const users = '["users", 9, 7n, 0x00ff]\tnine\n["users", 10]\tten\n';
  assert.is(await run(0, 'scan', '["users"]'), users);
  assert.is(await run(0, 'get', '["users"]', '--prefix'), users);
  assert.is(await run(0, 'ls', '--start', '["users", 10]'), '["users", 10]\nplain\n');
  assert.is(await run(0, 'count', '["users"]'), '2\n');
  assert.is(JSON.parse(await run(0, 'get', '["users",10]', '--json')).key, '["users", 10]');
  assert.match(await run(2, 'get', '["users", "10"]'), 'no key ["users", "10"]');

  const watch = new Command([
    'watch',
    '["users"]',
    '--prefix',
    '--from',
    '1',
    '--tuple',
    '--endpoints',
    node.endpoint,
  ]);
  await until(() => watch.stdout.includes('put\t["users", 9, 7n, 0x00ff]\tnine'), 'the event', 30_000);

  assert.match(await run(1, 'del', '[]', '--prefix'), 'the prefix is empty');
  assert.match(await run(0, 'del', '["users", 10]'), /^deleted,/);
  assert.match(await run(0, 'del', '["users"]', '--prefix'), /^deleted 1,/);
  assert.is(await run(0, 'ls'), '["users"]\nplain\n');
  assert.match(await run(0, 'del', '--all'), /^deleted 2,/);
});

test('shows a tuple as a tuple on a terminal, unless it is told not to', () => {
  const { isTTY } = process.stdout;
  process.stdout.isTTY = true;
  try {
    const shown = [encodeTuple(['a', 1]), Buffer.from("'"), Buffer.of(0xff)].map((key) => shownKey(key, {}));
    assert.equal(shown, ['["a", 1]', "'", 'base64:/w==']);
    assert.is(shownKey(encodeTuple(['a']), { tuple: false }), 'base64:AmEA');
  } finally {
    process.stdout.isTTY = isTTY;
  }
});

async function storeWithOrders() {
  const path = `${temporaryDirectory()}/data`;
  const store = await open({ path, shared: true });
  await store.put(['orders', 7], 'paid');
  await store.put(['orders', 8], '1');
  const run = async (status: number, ...args: string[]): Promise<string> => {
    const ended = await kvorum(['--data', path, ...args]);
    assert.is(ended.status, status, ended.stderr);
    return ended.stderr + ended.stdout;
  };
  return { store, path, run, [Symbol.asyncDispose]: () => store.close() };
}

test('takes a printed tuple back in every command, and without a flag if it writes no key', async () => {
  await using lab = await storeWithOrders();
  const { store, path, run } = lab;
  assert.match(await run(0, 'ls'), /^[^\n]*\["orders", 7\].*--tuple.*\nbase64:.*\nbase64:.*\n$/);
  assert.is(await run(0, 'get', '["orders", 7]'), 'paid');
  assert.is(await run(0, 'incr', '["orders", 8]', '--tuple'), '2\n');
  assert.is(await run(0, 'count', '["orders"]'), '2\n');
  assert.is(await run(0, 'count', '--start', '["orders", 8]', '--end', '["orders", 9]'), '1\n');
  assert.match(await run(0, 'export', '--prefix', '["orders"]'), 'exported 2 records');
  await run(0, 'txn', '--if', 'value ["orders", 7] = paid', '--then', 'put ["orders", 9] new', '--tuple');
  await kvorum(['--data', path, 'import', '--prefix', '["orders"]', '--tuple', '--key-column', 'id'], {
    input: '{"id":10}',
  });
  const { stdout, stderr } = await kvorum(['--data', path, 'shell'], {
    input: 'get ["orders", 9]\nget ["orders", 10]\nSET a b\nkeys *\nttl a\nclear\nalarm list\n',
  });
  assert.is(stdout, 'new\n{"id":10}\n');
  assert.match(stderr, /write put.*ls PREFIX.*get KEY --json.*Ctrl-L.*no alarms/s);

  await run(0, 'quota', 'set', '["orders"]', '--keys', '10');
  assert.match(await run(0, 'quota', 'list'), '\n["orders"] ');
  const { revision } = await store.put('other', '');
  assert.match(await run(0, 'del', '["orders"]', '--prefix', '--tuple'), /^deleted 4,/);
  await run(0, 'quota', 'remove', '["orders"]');
  assert.is(await run(0, 'get', '["orders", 7]', '--revision', `${revision}`), 'paid');
  const restore = [
    'restore',
    '--into-cluster',
    '--prefix',
    '["orders"]',
    '--revision',
    `${revision}`,
    '--yes',
  ];
  assert.match(await run(1, ...restore), '--no-tuple');
  await run(0, ...restore, '--tuple');
  assert.equal(
    [await store.count(['orders']), await store.count('['), await store.maintenance.quotas()],
    [4, 0, []],
  );
});

test('keeps the meaning of a text key that looks like a tuple, and says when it could be either', async () => {
  await using lab = await storeWithOrders();
  const { store, run } = lab;
  await run(0, 'put', '["new"]', 'first', '--no-tuple');
  assert.match(await run(0, 'put', '["new"]', 'text'), /^OK/);
  assert.is(await run(0, 'get', '["new"]'), 'text');
  assert.match(await run(0, 'put', '["orders", 7]', 'text', '--no-tuple'), /^OK/);
  assert.match(await run(0, 'get', '["orders", 7]'), /as a tuple too.*--tuple\ntext$/);
  await run(2, 'del', '[]', '--prefix');
  assert.equal([await store.count('['), await store.count(['orders'])], [2, 2]);
});

test('refuses a write, and names the flags, when its key may be text or a tuple', async () => {
  await using lab = await storeWithOrders();
  const { store, path, run } = lab;
  await store.put('["orders", 8]', '1');
  await collection(store.withPrefix(['shop']), 'c', { indexes: { a: {} } }).put(1, { a: 1 });
  const before = await store.range({ prefix: '' });
  const [onlyTuple, both, neither] = ['["orders", 7]', '["orders", 8]', '["orders", 9]'];
  const lines = [
    ...[onlyTuple, both, neither].flatMap((key) => [
      ['put', key, '5'],
      ['incr', key],
      ['txn', '--then', `put ${key} 5`],
      ['txn', '--else', `txn then 'increment ${key}'`],
    ]),
    ...[onlyTuple, both].flatMap((key) => [
      ['del', key],
      ['txn', '--then', `del ${key}`],
      ['txn', '--if', `exists ${key}`, '--then', 'put plain 5'],
    ]),
    ['del', '["orders"]', '--prefix'],
    ['txn', '--then', 'del-prefix ["orders"]'],
    ['collection', 'drop-index', 'c', 'a', '--prefix', '["shop"]'],
    ['collection', 'check', 'c', '--repair', '--prefix', '["shop"]'],
  ];
  for (const line of lines) assert.match(await run(1, ...line), /--tuple.*--no-tuple/, line.join(' '));
  for (const [input, ...args] of [
    ['{"id":1}', 'import', '--key-column', 'id', '--prefix', '["orders"]'],
    ['{"id":1}', 'import', '--key-column', 'id', '--prefix', '["new"]'],
    [`put ${neither} 5`, 'shell'],
    [`del ${onlyTuple}`, 'shell'],
  ])
    assert.match((await kvorum(['--data', path, ...args], { input: input! })).stderr, /--tuple.*--no-tuple/);
  assert.equal(await store.range({ prefix: '' }), before);

  await run(2, 'del', neither);
  assert.match(await run(0, 'txn', '--then', `get ${onlyTuple}`), 'paid');
  await run(0, 'collection', 'check', 'c', '--prefix', '["shop"]');
  await run(0, 'put', '[draft]', '5');
  assert.match(await run(1, 'put', neither, '5', '--append-revision'), /--tuple.*--no-tuple/);
});

test('prints the key that a put with an appended revision has written', async () => {
  const path = `${temporaryDirectory()}/store`;
  const run = async (...args: string[]): Promise<string> => {
    const { status, stdout, stderr } = await kvorum(['--data', path, ...args]);
    assert.is(status, 0, stderr);
    return stdout;
  };
  const put = ['put', '["log", 7]', 'x', '--append-revision', '--tuple'];
  const keys = [
    /^OK revision \d+, key (.*)\n$/.exec(await run(...put))?.[1],
    JSON.parse(await run(...put, '--json')).key,
  ];
  assert.match(keys[0], /^\["log", 7, "\d{16}"\]$/);
  assert.is(await run('scan', '["log"]', '--tuple'), keys.map((key) => `${key}\tx\n`).join(''));
});

test('grants and revokes on tuples as it prints them', async () => {
  await using lab = await storeWithOrders();
  const { store, run } = lab;
  await store.auth.addRole('app');
  await run(0, 'role', 'grant', 'app', 'read', '["orders"]', '--prefix');
  await run(0, 'role', 'grant', 'app', 'write', '["orders", 7]');
  await run(0, 'role', 'grant', 'app', 'readwrite', 'mails', '--queue');
  assert.match(
    await run(0, 'role', 'get', 'app'),
    /the prefix \["orders"\]\n.* \["orders", 7\]\n.*the prefix \["queue", "mails"\]/,
  );
  for (const keys of [['["orders"]', '--prefix'], ['["orders", 7]'], ['["queue", "mails"]', '--prefix']])
    await run(0, 'role', 'revoke', 'app', ...keys);
  assert.equal((await store.auth.role('app')).grants, []);
});

test('lets a worker run with a grant on the tuples of its queue', async () => {
  const [clientPort, peerPort] = await freePorts(2);
  const { endpoint } = await serve({
    data: `${temporaryDirectory()}/node`,
    clientPort: clientPort!,
    peerPort: peerPort!,
  });
  await using root = await connect({ endpoints: [endpoint] });
  await queue(root, 'mails').enqueue(1);
  await root.auth.addRole('app');
  for (const [user, role] of [
    ['root', 'root'],
    ['ann', 'app'],
  ] as const) {
    await root.auth.addUser(user, 'pw');
    await root.auth.grantRole(user, role);
  }
  await kvorum([
    '--endpoints',
    endpoint,
    'role',
    'grant',
    'app',
    'readwrite',
    '["queue", "mails"]',
    '--prefix',
  ]);
  await root.auth.enable();
  await using ann = await connect({ endpoints: [endpoint], user: 'ann', password: 'pw' });
  assert.is((await queue(ann, 'mails').claim())?.payload, 1);
});

test('undoes one collection of a directory that no program has open', async () => {
  const { store, path, run } = await storeWithOrders();
  const [users, others] = ['users', 'users2'].map((name) =>
    collection(store, name, { indexes: { mail: { unique: true } } }),
  );
  for (const one of [users!, others!]) await one.put(1, { mail: 'a' });
  const { revision } = await store.put('mark', '');
  for (const one of [users!, others!]) await one.clear();
  await store.close();
  await run(0, 'restore', '--into-cluster', '--collection', 'users', '--revision', `${revision}`, '--yes');
  assert.match(
    await run(1, 'restore', '--into-cluster', '--collection', 'user', '--revision', `${revision}`),
    'no collection',
  );
  await using again = await open({ path });
  assert.is(
    (await collection(again, 'users', { indexes: { mail: { unique: true } } }).findOne('mail', 'a'))?.id,
    1,
  );
  assert.is(await collection(again, 'users2').count(), 0);
});

test.run();
