/** Tests logs as operators see them: through REST, the command line and the metrics. */
import * as assert from 'uvu/assert';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import { richCodec } from '../../../src/client/rich_codec.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { log } from '../../../src/layers/log.ts';
import { consumedLog } from '../../layers/consumed_log.ts';
import { killAll, kvorum, reuseCommandProcess } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

reuseCommandProcess();

const HOUR_MS = 3_600_000;
/** The node rests nine times as long as a count has taken. */
const SCRAPE_LIMIT_MS = 60_000;
const EXACT = '{"n":12345678901234567890,"price":0.12345678901234567890123}';
const ANN = { authorization: `Basic ${btoa('ann:pw')}` };
const LAG = 'kvorum_log_consumer_lag_entries';
const [PUT, DELETE] = [{ method: 'PUT' }, { method: 'DELETE' }];

let node: TestServer;
let rest: RestClient;
let store: Store;
test.before.each(async () => {
  node = await startTestServer();
  rest = new RestClient(node.tcp);
  store = node.server.store;
});
test.after.each(() => node.stop());
test.after(() => killAll());

const run = (line: string, ...more: string[]) =>
  kvorum(['--endpoints', node.tcp, ...line.split(' '), ...more]);
const append = (name: string, body: string, status = 200) =>
  rest.json(`logs/${name}/entries`, { method: 'POST', body }, status);
const namesOf = (items: readonly { name: string }[]): string[] => items.map(({ name }) => name);

async function scrapeUntil(wanted: string | RegExp, headers = {}): Promise<string> {
  let text = '';
  await until(
    async () => {
      text = await (await fetch(`http://${node.tcp}/metrics`, { headers })).text();
      return typeof wanted === 'string' ? text.includes(`\n${wanted}\n`) : wanted.test(text);
    },
    String(wanted),
    SCRAPE_LIMIT_MS,
  );
  return text;
}

test("shows a log's length, retention and lag in every interface", async () => {
  const { positions } = await consumedLog(store, 'a/ü', 250, 120);
  const consumers = [{ name: 'mailer', position: positions[119], lag: 130 }];
  const figures = { name: 'a/ü', length: 250, retention: { keepMs: HOUR_MS }, consumers };
  assert.equal(await rest.json('logs/a%2F%C3%BC'), figures);
  assert.equal(await rest.json('logs'), { logs: [figures] });
  assert.equal(JSON.parse((await run('--json log list')).stdout), [figures]);
  assert.match((await run('log list')).stdout, /^a\/ü +250 +1 h +1 +130$/m);
  assert.match((await run('log consumers a/ü')).stdout, new RegExp(`^mailer +130 +${positions[119]}$`, 'm'));
  await scrapeUntil(`${LAG}{log="a/ü",consumer="mailer"} 130`);
});

test('shows the lag of a consumer when its first batch has never passed', async () => {
  const events = log(store, 'l', { keepMs: HOUR_MS });
  for (const n of [1, 2, 3]) await events.append(n);
  let hasFailed = false;
  await using _consumer = events.consume('broken', () => Promise.reject(new Error('no')), {
    onError: () => (hasFailed = true),
  });
  await until(() => hasFailed);
  assert.equal((await rest.json('logs/l')).consumers, [{ name: 'broken', position: '', lag: 3 }]);
});

test('reports the lag of logs that have one name in several views', async () => {
  await consumedLog(store.withPrefix('a/'), 'log', 3, 1);
  await consumedLog(store.withPrefix(['log', 'b']), 'log', 4, 1);
  await consumedLog(store, 'log', 5, 1);
  const text = await scrapeUntil(`${LAG}{log="log",consumer="mailer",view="\\"a/\\""} 2`);
  assert.match(text, `${LAG}{log="log",consumer="mailer"} 4`);
  assert.match(text, /consumer="mailer",view=".*b.*"\} 3$/m);
});

test('pages through the entries in both directions, and between two positions', async () => {
  const { positions: at } = await consumedLog(store, 'l', 5, 1);
  const page = async (query: string) => {
    const { entries, more } = await rest.json(`logs/l/entries?${query}`);
    return [entries.map(({ value }: { value: { n: number } }) => value.n).join(''), more];
  };
  assert.equal(await page('limit=3'), ['123', true]);
  assert.equal(await page(`limit=2&after=${at[2]}`), ['45', false]);
  assert.equal(await page('reverse&limit=2'), ['54', true]);
  assert.equal(await page(`reverse&limit=3&before=${at[3]}`), ['321', false]);
  assert.equal(await page(`after=${at[0]}&before=${at[3]}`), ['23', false]);
  assert.equal(await page(`reverse&after=${at[0]}&before=${at[3]}`), ['32', false]);
  assert.equal(await page(`after=${at[4]}`), ['', false]);
  for (const query of ['after=7', 'limit=1001', 'revers'])
    await rest.json(`logs/l/entries?${query}`, {}, 400);
  const { stdout, stderr } = await run('log read l --reverse --limit 2');
  assert.equal(
    [stdout, stderr],
    [`${at[4]}  {"n":5}\n${at[3]}  {"n":4}\n`, `more follow: --before ${at[3]}\n`],
  );
});

test('keeps every digit and type of an entry, and marks a damaged one', async () => {
  const events = log(store.withCodec(richCodec()), 'l', { keepMs: HOUR_MS });
  await events.append({ at: new Date(0) });
  await append('l', EXACT);
  assert.is((await run('log append l', EXACT)).status, 0);
  const { position } = await append('l', JSON.stringify('x'.repeat(100_000)));
  const text = await (await rest.request('logs/l/entries')).text();
  const printed = (await run('--json log read l')).stdout;
  for (const output of [text, printed]) assert.is(output.split(`"value":${EXACT}}`).length, 3);
  const [rich] = JSON.parse(printed).entries;
  assert.equal(rich.plain, { at: '1970-01-01T00:00:00.000Z' });
  assert.equal((await rest.json('logs/l/entries?plain')).entries[0].value, rich.plain);
  await run('log append l', JSON.stringify(rich.value));
  assert.equal((await events.read({ after: position }))[0]?.value, { at: new Date(0) });
  assert.ok((await rest.json('logs/l/entries?preview')).entries[3].preview.length <= 2_000);

  for (const body of ['{', JSON.stringify(rich.value).replace('1970-01-01T00:00:00.000Z', 'soon')]) {
    await append('l', body, 400);
    assert.is((await run('log append l', body)).status, 1);
  }
  await store.put(['log', 'l', 'entry', ...position.split('-')], '{');
  assert.equal((await rest.json('logs/l/entries')).entries[3], { position, damaged: true });
  assert.equal(JSON.parse((await run('--json log read l')).stdout).entries[3], { position, damaged: true });
});

test('changes only the limit of a retention that is named', async () => {
  assert.match((await append('l', '1', 400)).detail, 'has no retention');
  for (const query of ['', 'maxEntries=3', 'keep=7', 'keep=1h&maxEntries=0'])
    await rest.json(`logs/l/retention?${query}`, PUT, 400);
  assert.equal(await rest.json('logs/l/retention?keep=1h', PUT), { keepMs: HOUR_MS });
  const { position } = await append('l', '1');
  for (const body of ['2', '3', '4']) await append('l', body);
  assert.equal(await rest.json('logs/l/retention?maxEntries=2', PUT), { keepMs: HOUR_MS, maxEntries: 2 });
  await until(async () => (await rest.json('logs/l')).length === 2);
  assert.is(
    ((await (await rest.request(`logs/l/entries?after=${position}`)).json()) as { code: string }).code,
    'COMPACTED',
  );
  assert.is((await run('log retention l --keep unlimited')).stdout, 'at most 2\n');
  assert.equal(await rest.json('logs/l/retention?maxEntries=unlimited', PUT), {});
  await rest.json('logs/l/retention', DELETE);
  assert.is((await run('log retention l')).stdout, '1 h\n');
});

test('asks before a command deletes entries', async () => {
  const { events } = await consumedLog(store, 'l', 3, 1);
  for (const line of [
    'drop l',
    'retention l --keep 1m',
    'retention l --max-entries 9',
    'retention l --reset',
  ])
    assert.match((await run(`log ${line}`)).stderr, 'confirm with --yes', line);
  assert.equal([await events.retention(), (await events.read()).length], [{ keepMs: HOUR_MS }, 3]);
  assert.is((await run('log retention l --keep 2h')).stdout, '2 h\n');
  assert.is((await run('log retention l --keep 1m --yes')).stdout, '1 min\n');
  assert.is((await run('log drop l --yes')).stdout, 'dropped\n');
  assert.is(await store.count(['log', 'l']), 0);
});

test('says that a mistyped log does not exist, and creates none', async () => {
  await consumedLog(store, 'orders', 1, 1);
  for (const path of ['', '/entries']) await rest.json(`logs/order${path}`, {}, 404);
  for (const path of ['', '/retention']) await rest.json(`logs/order${path}`, DELETE, 404);
  for (const line of ['list', 'read', 'consumers', 'retention', 'retention --reset --yes', 'drop --yes']) {
    const { status, stderr } = await run(`log ${line} order`);
    assert.equal([status, stderr], [2, 'no log "order"; did you mean "orders"?\n'], line);
  }
  assert.is(await store.count(['log', 'order']), 0);
});

test('shows a damaged log beside the others, and drops it', async () => {
  for (const name of ['bad', 'good']) await consumedLog(store, name, 2, 1);
  await store.put(['log', 'bad', 'consumer', 'mailer'], '{');
  const { logs, unreadableLogs } = await rest.json('logs');
  assert.equal([namesOf(logs), namesOf(unreadableLogs)], [['good'], ['bad']]);
  const { status, stdout } = await run('log list');
  assert.is(status, 1);
  assert.match(stdout, /^bad .*unreadable: .*\ngood +2 /m);
  assert.match(await scrapeUntil('kvorum_logs_unreadable 1'), `${LAG}{log="good",consumer="mailer"} 1`);
  await rest.json('logs/bad', DELETE);
  assert.is(await store.count(['log', 'bad']), 0);
});

test('names only the logs that the caller may read, and changes none without the right', async () => {
  await consumedLog(store, 'mine', 3, 1);
  await consumedLog(store, 'secret', 8, 1);
  const { auth } = store;
  for (const user of ['root', 'ann']) await auth.addUser(user, 'pw');
  await auth.grantRole('root', 'root');
  await auth.addRole('reader');
  await auth.grant('reader', 'read', { prefix: encodeTuple(['log', 'mine']) });
  await auth.grantRole('ann', 'reader');
  await auth.enable();
  assert.equal(namesOf((await rest.json('logs', { headers: ANN })).logs), ['mine']);
  assert.equal(namesOf(JSON.parse((await run('--user ann:pw --json log list')).stdout)), ['mine']);
  assert.is((await rest.json('logs/mine/entries', { headers: ANN })).entries.length, 3);
  const refused = ['GET secret', 'GET secret/entries', 'GET absent', 'DELETE mine', 'DELETE mine/retention'];
  for (const line of [...refused, 'PUT mine/retention?keep=1s', 'POST mine/entries']) {
    const [method, path] = line.split(' ') as [string, string];
    await rest.json(`logs/${path}`, { method, headers: ANN, body: method === 'POST' ? '1' : null }, 403);
  }
  const named = await scrapeUntil(`${LAG}{log="mine",consumer="mailer"} 2`, ANN);
  assert.match(named, `\n${LAG} 7\n`);
  assert.not.match(named, 'secret');
  assert.not.match(await scrapeUntil(`${LAG} 7`), 'mailer');
});

test('reports a stall until the consumer handles an entry, also beyond the named ones', async () => {
  const stalled = 'kvorum_log_consumer_stalled_seconds';
  await Promise.all(Array.from({ length: 104 }, (_, at) => consumedLog(store, `l${100 + at}`, 1, 1)));
  const { events } = await consumedLog(store, 'last', 6, 1);
  const text = await scrapeUntil(new RegExp(`^${stalled} 0*\\.?0*[1-9]`, 'm'));
  assert.is(text.match(new RegExp(`^${stalled}\\{.*\\} 0$`, 'gm'))?.length, 100);
  assert.match(text, `\n${LAG} 5\n`);
  await using _consumer = events.consume('mailer', () => undefined);
  assert.match(await scrapeUntil(`${LAG} 0`), `\n${stalled} 0\n`);
  const first = await rest.json('logs?limit=100');
  assert.is((await rest.json(`logs?cursor=${first.cursor}`)).logs.length, 5);
});

test.run();
