/** Tests `kvorum collection list` and `find`. */
import * as assert from 'uvu/assert';
import { richCodec } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { startTestServer, type TestServer } from '../api/conformance/one_server.ts';
import { killAll, kvorum, reuseCommandProcess } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();

const DAY = '2026-05-01T12:00Z';
const HOSTILE = 'a\n\u001b[2Jb';
let server: TestServer;
const cli = (...args: string[]) => kvorum(['--endpoints', server.tcp, ...args]);

async function find(...args: string[]): Promise<unknown[]> {
  const { stdout } = await cli('--json', 'collection', 'find', 'users', ...args);
  return stdout.split('\n').flatMap((line) => (line === '' ? [] : [JSON.parse(line).id]));
}

test.before(async () => {
  server = await startTestServer();
  const store = server.embedded();
  const users = collection<{ v: unknown; name: string }>(store, 'users', {
    codec: richCodec(),
    indexes: { v: {}, pair: { fields: ['name', 'v'] }, lower: { by: ({ name }) => name.toLowerCase() } },
  });
  const values = [7, '7', 8, '9', true, new Date(DAY), '0xff', [10n, 11n]];
  await users.putMany(values.map((v, id) => ({ id, value: { v, name: id < 3 ? 'Ann' : 'Bo' } })));
  await users.ready();
  await collection(store, HOSTILE).put(1, {});
  await collection(store.withPrefix('shop/'), 'orders', { indexes: { n: { unique: true } } }).put('a', {
    n: 1,
  });
});

test('lists the collections of a store or a view with their counts and indexes', async () => {
  const { stdout } = await cli('collection', 'list');
  assert.match(stdout, /^collection +records +indexes\na\S+b +1 +-\nusers +8 +v, pair, lower\n$/);
  assert.not.match(stdout, '\u001b');
  assert.equal(JSON.parse((await cli('--json', 'collection', 'list', '--prefix', 'shop/')).stdout), {
    name: 'orders',
    records: 1,
    indexes: [{ name: 'n', unique: true, fields: ['n'], state: 'ready' }],
  });
  assert.is((await cli('collection', 'list', '--prefix', 'none/')).stdout, 'no collections\n');
});

test('reads a value as text unless the index has it only as another type', async () => {
  for (const [value, id] of [
    ['7', 1],
    ['8', 2],
    ['9', 3],
    ['true', 4],
    [DAY, 5],
    ['0xff', 6],
    ['11n', 7],
  ] as const)
    assert.equal(await find('v', value), [id], value);
  assert.match((await cli('collection', 'find', 'users', 'v', '7')).stderr, /read as text.*another type/);
  assert.equal([await find('v', '[7]', '--tuple'), await find('v', '8', '--no-tuple')], [[0], []]);
  assert.equal([await find('pair', '["Ann", 8]'), await find('pair', 'Bo')], [[2], [5, 6, 3, 7, 4]]);
  const { stdout, stderr } = await cli('collection', 'find', 'orders', 'n', '1', '--prefix', 'shop/');
  assert.equal([stdout, stderr], ['"a"\t{"n":1}\n', '']);
});

test('names the known collections or indexes when one is unknown, and exits with 2 without a record', async () => {
  assert.match(
    (await cli('collection', 'find', 'user', 'v', '7')).stderr,
    /no collection "user"; known: .*"users"/,
  );
  assert.match((await cli('collection', 'find', 'users', 'w', '7')).stderr, 'known: "v", "pair", "lower"');
  assert.is((await cli('collection', 'find', 'users', 'v', 'absent')).status, 2);
  assert.match((await cli('collection', 'find', 'users', 'v', '7', '--tuple')).stderr, 'is not a tuple');
});

test('finds by a function that it lacks, and warns when another writer has left the index behind', async () => {
  assert.equal(await find('lower', 'ann'), [0, 1, 2]);
  const limited = await cli('collection', 'find', 'users', 'lower', 'ann', '--limit', '2');
  assert.equal(
    [limited.stdout.split('\n').length, limited.stderr],
    [3, 'more records have this value: raise --limit\n'],
  );
  await cli('put', '--tuple', '["collection", "users", "record", 20]', '{"name":"ANN"}');
  assert.match((await cli('collection', 'find', 'users', 'lower', 'ann')).stderr, 'may be out of date');
});

test.after(async () => {
  await server.stop();
  await killAll();
});
test('finds an instant to the nanosecond, and a plain date', async () => {
  const view = server.embedded().withPrefix('times/');
  const users = collection(view, 'users', { codec: richCodec(), indexes: { v: {} } });
  const texts = ['2030-01-01T00:00:00.000001Z', '2030-01-01T00:00:00.000000Z', '2030-01-01'];
  for (const [id, text] of texts.entries())
    await users.put(id, {
      v: text.includes('T') ? Temporal.Instant.from(text) : Temporal.PlainDate.from(text),
    });
  await users.ready();
  for (const [id, text] of texts.entries()) assert.equal(await find('v', text, '--prefix', 'times/'), [id]);
});

test.run();
