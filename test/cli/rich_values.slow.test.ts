/** Tests how the command line, REST, and export and import show and write rich values. */
import { deepStrictEqual } from 'node:assert';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../src/client/requests/tuples.ts';
import { richCodec } from '../../src/index.ts';
import { collection } from '../../src/layers/collections.ts';
import { startTestServer, type TestServer } from '../api/conformance/one_server.ts';
import { CONTRADICTIONS, EVERY_TYPE, wrapper } from '../client/rich_values.ts';
import { Command, killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

reuseCommandProcess();

const codec = richCodec<Record<string, unknown>>();
const [AT, LATER] = [new Date('2026-01-02T03:04:05Z'), new Date('2026-05-01T00:00Z')];
const SHOWN = `{"at":"${AT.toJSON()}","n":"7"}`;
const NULL_DATE = wrapper({ at: null }, { at: ['Date'] });

let server: TestServer;
test.before(async () => {
  server = await startTestServer();
});
test.after(async () => {
  await killAll();
  await server.stop();
});

const rich = () => server.server.store.withCodec(codec);
const storedText = async (key: string | (string | number)[]) =>
  String(Buffer.from((await server.server.store.get(key)) ?? 'absent'));
const cli = (...args: string[]) => kvorum(['--endpoints', server.tcp, ...args]);
const http = async (path: string, init?: RequestInit): Promise<[number, string]> => {
  const response = await fetch(`http://${server.tcp}/v1/kv${path}`, init);
  return [response.status, await response.text()];
};

test('prints the value in lines, and the stored bytes for programs', async () => {
  await rich().put('show/a', { at: AT, n: 7n });
  const stored = await storedText('show/a');
  assert.is((await cli('scan', 'show/')).stdout, `show/a\t${SHOWN}\n`);
  assert.is((await cli('get', 'show/a', '--plain')).stdout, SHOWN);
  assert.is(
    (await kvorum(['--endpoints', server.tcp, 'shell'], { input: 'get show/a\n' })).stdout,
    `${SHOWN}\n`,
  );
  const piped = await cli('get', 'show/a');
  assert.equal([piped.stdout, piped.stderr.includes('--plain')], [stored, true]);
  const { value, plain } = JSON.parse((await cli('--json', 'get', 'show/a')).stdout);
  assert.equal([value, plain], [stored, JSON.parse(SHOWN)]);
  await cli('put', 'show/b', stored);
  assert.is(await storedText('show/b'), stored);
  const watch = new Command(['--endpoints', server.tcp, 'watch', 'show/a', '--from', '1']);
  await until(() => watch.stdout.includes('\n'));
  assert.match(watch.stdout, `\tput\tshow/a\t${SHOWN}\n`);
});

test('keeps the types that fit when a value is got, edited and put', async () => {
  await rich().put('edit', { ...EVERY_TYPE, a: AT, b: AT, c: AT });
  const shown = JSON.parse((await cli('get', 'edit', '--plain')).stdout);
  const { stderr } = await cli(
    'put',
    'edit',
    JSON.stringify({ ...shown, a: null, b: '2026-05-01', c: 'soon' }),
  );
  deepStrictEqual(await rich().get('edit'), { ...EVERY_TYPE, a: null, b: LATER, c: 'soon' });
  assert.match(stderr, /^warning: "c" was a date, and becomes plain JSON.*\n$/);
  await cli('put', 'edit', '{"b": "2026-05-01"}', '--raw');
  assert.is(await storedText('edit'), '{"b": "2026-05-01"}');
});

test('keeps the index on a date when a record is edited by the command or by REST', async () => {
  const events = collection(server.server.store, 'events', { codec, indexes: { at: {} } });
  await events.put(1, { at: AT });
  await cli('put', '["collection", "events", "record", 1]', '{"at":"2026-05-01"}', '--tuple');
  assert.is(await events.count('at', LATER), 1);
  const key = Buffer.from(encodeTuple(['collection', 'events', 'record', 1])).toString('base64url');
  await http(`?keyBase64=${key}&keepIndexes&keepTypes`, { method: 'PUT', body: SHOWN });
  deepStrictEqual([await events.get(1), await events.count('at', AT)], [{ at: AT, n: '7' }, 1]);
});

test('refuses a contradicting wrapper from people, and reports one that is stored', async () => {
  const record = ['collection', 'bare', 'record', 1];
  const key = Buffer.from(encodeTuple(record)).toString('base64url');
  for (const body of CONTRADICTIONS)
    assert.is((await http(`?keyBase64=${key}&keepIndexes`, { method: 'PUT', body }))[0], 400, body);
  const file = join(temporaryDirectory(), 'rows.jsonl');
  writeFileSync(file, wrapper({ at: AT }, { at: ['Date'] }, { id: 1 }));
  for (const args of [
    ['put', JSON.stringify(record), NULL_DATE, '--tuple'],
    ['put', 'bad', NULL_DATE],
    ['import', file, '--collection', 'bare', '--key-column', 'id'],
  ]) {
    const { status, stderr } = await cli(...args);
    assert.equal([status, stderr.includes('do not fit')], [1, true], stderr);
  }
  assert.equal([await storedText(record), await storedText('bad')], ['absent', 'absent']);

  await server.server.store.put(record, NULL_DATE, { raw: true });
  await cli('put', 'bad', NULL_DATE, '--raw');
  for (const args of [
    ['get', 'bad', '--plain'],
    ['export', '--collection', 'bare'],
  ]) {
    const { status, stderr } = await cli(...args);
    assert.equal([status, stderr.includes('do not fit')], [1, true], stderr);
  }
  const listed = await cli('scan', 'bad');
  assert.equal([listed.stdout, listed.stderr.includes('do not fit')], [`bad\t${NULL_DATE}\n`, true]);
  assert.equal([(await http('/bad?plain'))[0], await http('/bad')], [400, [200, NULL_DATE]]);
  await cli('put', 'bad', '{"at":null}');
  assert.is(await storedText('bad'), '{"at":null}');
});

test('shows values and keeps their types through REST when asked to', async () => {
  await rich().put('rest/a', { at: AT, n: 7n });
  assert.equal(await http('/rest/a'), [200, await storedText('rest/a')]);
  assert.equal(await http('/rest/a?plain'), [200, SHOWN]);
  assert.is(JSON.parse((await http('?prefix=rest/&plain'))[1]).entries[0].value, SHOWN);
  const put = (body: string) => http('/rest/a?keepTypes', { method: 'PUT', body });
  const [status, problem] = await put('{"at":"soon"}');
  assert.equal([status, problem.includes('was a date')], [400, true]);
  await put('{"at":null,"n":"8"}');
  deepStrictEqual(await rich().get('rest/a'), { at: null, n: 8n });
});

test('keeps the types when exported rows are edited and imported over their records', async () => {
  const rows = collection(server.server.store, 'rows', { codec, indexes: { at: {} } });
  await rows.put('a', { id: 'a', at: AT, n: 7n });
  const file = join(temporaryDirectory(), 'rows.jsonl');
  writeFileSync(file, (await cli('export', '--collection', 'rows')).stdout.replace('"7"', '"8"'));
  await cli('import', file, '--collection', 'rows', '--key-column', 'id', '--overwrite');
  deepStrictEqual([await rows.get('a'), await rows.count('at', AT)], [{ id: 'a', at: AT, n: 8n }, 1]);
});

test('warns when imported rows take a type from their records', async () => {
  const rows = collection(server.server.store, 'losses', { codec });
  await rows.putMany(['a', 'b', 'c'].map((id) => ({ id, value: { id, at: AT } })));
  const file = join(temporaryDirectory(), 'rows.csv');
  writeFileSync(file, 'id,at\na,2026-05-01\nb,soon\nc,never\n');
  const run = (...flags: string[]) =>
    cli('import', file, '--collection', 'losses', '--key-column', 'id', ...flags);
  const warning = /records that lose a type: 2; in the record "b", "at" was a date/;
  assert.not.match((await run()).stderr, 'lose a type');
  assert.match(JSON.parse((await run('--overwrite', '--dry-run', '--json')).stdout).warning ?? '', warning);
  const { status, stderr } = await run('--overwrite');
  assert.match(stderr, warning);
  assert.equal([status, await rows.get('b')], [0, { id: 'b', at: 'soon' }]);
});

test('brings back a damaged record byte for byte when a whole export is imported', async () => {
  const { store } = server.server;
  await collection(store, 'kept', { codec, indexes: { at: {} } }).put(1, { at: AT });
  await store.put(['collection', 'kept', 'record', 2], NULL_DATE, { raw: true });
  const file = join(temporaryDirectory(), 'keys.jsonl');
  await cli('export', file, '--prefix', '["collection", "kept"]', '--tuple');
  await store.deleteRange({ prefix: ['collection', 'kept'] });
  assert.is((await cli('import', file)).status, 0);
  assert.is(await storedText(['collection', 'kept', 'record', 2]), NULL_DATE);
});

test.run();
