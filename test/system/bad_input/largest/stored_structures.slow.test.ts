/** The kinds of stored values that have ended a node, held it, or made it answer with a 500. */
import * as assert from 'uvu/assert';
import { connect } from '../../../../src/client/connect.ts';
import { internalsOf } from '../../../../src/client/internals.ts';
import { encodeTuple, type Tuple } from '../../../../src/client/requests/tuples.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { timeText } from '../../../../src/layer_rules/queue/job_keys.ts';
import { DEFAULT_RULES } from '../../../../src/layer_rules/queue/job_notes.ts';
import { MAX_CALL_JOBS } from '../../../../src/layer_rules/queue/work_codec.ts';
import { prefixOfQueue } from '../../../../src/layers/queue/reports/queue_names.ts';
import { RestClient } from '../../../api/rest/rest_client.ts';
import { freePorts } from '../../../support/free_ports.ts';
import { killAll, temporaryDirectory } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { MeteredNode } from './metered_node.ts';
import { TIMEOUT_MS } from './protocols.ts';
import { times } from './structures.ts';

const POST = { method: 'POST' };
const nested = (depth: number): string => '['.repeat(depth) + ']'.repeat(depth);
/** Parsed, it takes most of the heap. */
const HUGE = nested(4_000_000);
/** Processor time. What is compared with it takes a fraction, and a multiple without its bound. */
const MAX_BUSY_MS = 3_000;
const NO_TEXT = '{"toString":1,"valueOf":1}';
const base64 = (key: Tuple): string => Buffer.from(encodeTuple(key)).toString('base64url');

let running: { readonly node: MeteredNode; readonly store: Store; readonly rest: RestClient } | undefined;

async function stop(): Promise<void> {
  await running?.store.close();
  await running?.node.kill();
  running = undefined;
}
test.after(() => stop().then(killAll));

/** The tests share a node until one fails. */
function scenario(title: string, run: (parts: NonNullable<typeof running>) => Promise<void>): void {
  test(title, async () => {
    if (running === undefined) {
      const node = new MeteredNode({
        data: temporaryDirectory(),
        memtableSize: '64MiB',
        ports: await freePorts(2),
      });
      await node.listening();
      const { clients } = node.addresses;
      const store = await connect({ endpoints: [clients], timeoutMs: TIMEOUT_MS });
      running = { node, store, rest: new RestClient(clients) };
    }
    await running.node.watchOver(run(running)).catch(async (error: unknown) => {
      await stop();
      throw error;
    });
  });
}

async function putMany(store: Store, count: number, keyOf: (at: number) => Tuple, value: string) {
  for (let from = 0; from < count; from += 100)
    await store.batch(
      times(100, (at) => ({ type: 'put', key: keyOf(from + at), value })),
      { raw: true },
    );
}

async function repeatedCall(store: Store, queue: string) {
  const request = {
    ...{ prefix: prefixOfQueue(queue), worker: 'w', sequence: 1, rules: DEFAULT_RULES },
    ...{ isRetry: true, stops: false, takesSuspect: true, limit: 1, waitMs: 0, changes: [] },
  };
  return (await internalsOf(store).core.channel.call!('work', [request], {})).jobs;
}

scenario(
  'serves others while many waiting claims get deep payloads at once',
  async ({ node, store, rest }) => {
    await rest.json('queues/crowd/pause', POST);
    for (let job = 0; job < 40; job++) {
      await rest.json(`queues/crowd/jobs?id=j${job}`, { ...POST, body: '1' });
      await store.put(['queue', 'crowd', 'value', `j${job}`], nested(250_000));
    }
    let left = 40;
    const claims = times(left, async () => {
      await (await fetch(`http://${node.addresses.clients}/v1/queues/crowd/claims?wait=1m`, POST)).text();
      left--;
    });
    for (let call = 0; call < 100; call++) await store.get('absent');
    const startMs = node.busyMs;
    await rest.json('queues/crowd/resume', POST);
    let longestMs = node.busyMs - startMs;
    while (left > 0) {
      const fromMs = node.busyMs;
      await store.get('absent');
      longestMs = Math.max(longestMs, node.busyMs - fromMs);
    }
    await Promise.all(claims);
    assert.ok(longestMs < (node.busyMs - startMs) / 3, `${longestMs} of ${node.busyMs - startMs} ms`);
  },
);

scenario('retries dead jobs whose states are huge', async ({ store, rest }) => {
  for (const id of 'abc') await store.put(['queue', 'dead', 'dead', id], HUGE);
  assert.equal(await rest.json('queues/dead/retry', POST), { retried: 3 });
});

scenario(
  'spends little on huge claims that are written while a worker waits',
  async ({ node, store, rest }) => {
    await rest.json('queues/huge/claims', POST);
    const claimed = rest.json('queues/huge/claims?wait=1m', POST);
    const fromMs = node.busyMs;
    for (const _ of times(8, String)) await store.put(['queue', 'huge', 'active', 'j'], HUGE);
    await rest.json('queues/huge/jobs', { ...POST, body: '1' });
    assert.is((await claimed).jobs.length, 1);
    assert.ok(node.busyMs - fromMs < MAX_BUSY_MS);
  },
);

scenario(
  'serves a queue whose claims have fields that are neither text nor numbers',
  async ({ store, rest }) => {
    await store.put(['queue', 'odd', 'lapsed', 'j'], `[[1,${NO_TEXT},1]]`);
    await store.put(['queue', 'odd', 'active', 'j'], `{"by":[${NO_TEXT},1],"since":${NO_TEXT}}`);
    await rest.json('queues/odd');
    assert.equal(await repeatedCall(store, 'odd'), []);
  },
);

scenario('skips a schedule whose payload is deeper than the stack', async ({ store, rest }) => {
  await store.put(
    ['queue', 'deep', 'schedule', 's'],
    // Node 26 writes JSON without recursion, unless a key is an integer.
    `{"everyMs":1,"nextRunMs":1,"payload":{"0":${nested(60_000)}}}`,
  );
  await rest.json('queues/deep/jobs', { ...POST, body: '1' });
  assert.is((await rest.json('queues/deep/claims', POST)).jobs[0].payload, 1);
});

scenario('gives a repeated call no more jobs than a call can claim', async ({ store }) => {
  const claim = JSON.stringify({ until: timeText(1e14), attempt: 1, by: ['w', 1] });
  await putMany(store, 300, (at) => ['queue', 'named', 'active', `j${at}`], claim);
  await putMany(store, 300, (at) => ['queue', 'named', 'value', `j${at}`], '1');
  assert.is((await repeatedCall(store, 'named')).length, MAX_CALL_JOBS);
});

scenario(
  'refuses to show the next jobs when the notes of lapsed claims exceed the heap',
  async ({ store, rest }) => {
    // One such character doubles the memory of a text.
    const notes = JSON.stringify({ failure: { error: '€'.padEnd(40_000, 'x') } });
    await putMany(store, 3_500, (at) => ['queue', 'notes', 'active', `j${at}`], '{"attempt":1}');
    await putMany(store, 3_500, (at) => ['queue', 'notes', 'notes', `j${at}`], notes);
    assert.match((await rest.json('queues/notes', {}, 413)).detail, "a quarter of the node's heap");
  },
);

const putIndexes = (store: Store, name: string, count: number, more: (at: number) => object) =>
  store.put(
    ['collection', name, 'indexes'],
    JSON.stringify(times(count, (at) => ({ name: `i${at}`, unique: false, state: 'ready', ...more(at) }))),
    { raw: true },
  );

/** Returns the node's processor time. */
async function save({ node, rest }: NonNullable<typeof running>, name: string, record: object, status = 200) {
  const path = `kv?keepIndexes&keyBase64=${base64(['collection', name, 'record', 'new'])}`;
  const fromMs = node.busyMs;
  await rest.json(path, { method: 'PUT', body: JSON.stringify(record) }, status);
  return node.busyMs - fromMs;
}

scenario('saves a long array at little cost when many indexes lead through it', async (parts) => {
  await putIndexes(parts.store, 'long', 1_000, (at) => ({ fields: [`a.x${at}`] }));
  assert.ok((await save(parts, 'long', { a: times(100_000, () => ({ x7: 1 })) })) < MAX_BUSY_MS);
  assert.is(await parts.store.count({ prefix: ['collection', 'long', 'index'] }), 1);
});

scenario('refuses a record with more entries than a transaction takes at little cost', async (parts) => {
  await putIndexes(parts.store, 'many', 200, () => ({ fields: ['a'], unique: true }));
  assert.ok((await save(parts, 'many', { a: times(1_000, (at) => at) }, 400)) < MAX_BUSY_MS);
  await putIndexes(parts.store, 'many', 150, () => ({ fields: ['a'], unique: true, state: 'filling' }));
  assert.ok((await save(parts, 'many', { a: times(1_000, (at) => at) }, 400)) < MAX_BUSY_MS);
});

scenario('reads a large record once when many of its stale entries are in the way', async (parts) => {
  const { store } = parts;
  await putIndexes(store, 'stale', 1, () => ({ fields: ['a'], unique: true }));
  await store.put(
    ['collection', 'stale', 'record', 'old'],
    JSON.stringify({ b: times(200_000, () => ({})) }),
    { raw: true },
  );
  await putMany(store, 1_000, (at) => ['collection', 'stale', 'index', 'i0', at], '"old"');
  assert.ok((await save(parts, 'stale', { a: times(1_000, (at) => at) })) < MAX_BUSY_MS);
});

scenario('deletes huge records by prefix, and leaves their entries to a sweep', async ({ store, rest }) => {
  await putIndexes(store, 'huge', 1, () => ({ fields: ['a'] }));
  await store.put(['collection', 'huge', 'record', 1], `{"a":1,"b":${HUGE}}`, { raw: true });
  await store.put(['collection', 'huge', 'record', 2], '{"a":2}', { raw: true });
  const path = `tree?prefixBase64=${base64(['collection', 'huge', 'record'])}`;
  assert.is((await rest.json(path, { method: 'DELETE' })).deleted, 2);
  const mark = await store.get(['collection', 'huge', 'pending', 'i0', 1]);
  assert.is(Buffer.from(mark!).toString(), '{"sweep":true}');
  assert.is(await store.get(['collection', 'huge', 'pending', 'i0', 2]), undefined);
});

test.run();
