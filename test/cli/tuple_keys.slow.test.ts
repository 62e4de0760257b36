/** Tests `--tuple`: its syntax, and the key commands as processes against one node. */
import fc from 'fast-check';
import * as assert from 'uvu/assert';
import { parseKey, shownTuple } from '../../src/cli/keys/key_syntax.ts';
import { encodeTuple } from '../../src/client/requests/tuples.ts';
import { connect } from '../../src/connect.ts';
import {
  Command,
  killAll,
  kvorum,
  reuseCommandProcess,
  serve,
  temporaryDirectory,
} from '../end_to_end/processes.ts';
import { freePorts } from '../free_ports.ts';
import { codeOfSync } from '../outcomes.ts';
import { test } from '../suite.ts';
import { until } from '../waiting.ts';

reuseCommandProcess();
test.after(() => killAll());

const TUPLE = { tuple: true };

test('parses a printed tuple back to the same key, whatever its parts', () => {
  const text = fc.oneof(fc.string({ unit: 'binary' }), fc.constant('\n\x7f\x9b\u2028\u202e", 1'));
  const part = fc.oneof(text, fc.double(), fc.integer(), fc.bigInt(), fc.boolean(), fc.uint8Array());
  fc.assert(
    fc.property(fc.array(part, { minLength: 1 }), (tuple) => {
      const shown = shownTuple(encodeTuple(tuple), TUPLE)!;
      assert.not.match(shown, /[\p{Cc}\u2028\u202e]/u);
      assert.equal(parseKey(shown, TUPLE), [...tuple]);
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
      codeOfSync(() => parseKey(input, TUPLE)),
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
  assert.match(await run(1, 'put', '["a"]', 'x', '--append-revision'), 'cannot be combined');
  assert.match(await run(0, 'del', '["users", 10]'), /^deleted,/);
  assert.match(await run(0, 'del', '["users"]', '--prefix'), /^deleted 1,/);
  assert.is(await run(0, 'ls'), '["users"]\nplain\n');
  assert.match(await run(0, 'del', '--all'), /^deleted 2,/);
});

test.run();
