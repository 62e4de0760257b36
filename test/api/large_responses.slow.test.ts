/** Tests that a node with a small heap serves large responses on every protocol. */
import { get, type IncomingMessage } from 'node:http';
import { connect as connectHttp2 } from 'node:http2';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { RangeRequest, RangeResponse } from '../../src/api/etcd/messages/kv.ts';
import { WatchCreateRequest, WatchRequest, WatchResponse } from '../../src/api/etcd/messages/watch.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { connect } from '../../src/index.ts';
import { queue } from '../../src/layers/queue.ts';
import { freePort } from '../support/free_ports.ts';
import { rejects, thrownBy } from '../support/outcomes.ts';
import { Command, killAll, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { encodeFrame, grpcTransport, jsonTransport } from './conformance/etcd_transport.ts';
import { RestClient } from './rest/rest_client.ts';

const MIB = 1024 * 1024;
/** JSON takes six bytes for each of these. */
const CONTROL = '\x01'.repeat(4 * MIB);
const RANGE = { path: '/etcdserverpb.KV/Range', request: RangeRequest, response: RangeResponse };
const WATCH = { path: '/etcdserverpb.Watch/Watch', request: WatchRequest, response: WatchResponse };

interface Site {
  readonly store: Store;
  readonly rest: RestClient;
  readonly clients: string;
  readonly etcd: string;
}

test.after(killAll);

function scenario(title: string, heapMib: number, run: (site: Site) => Promise<void>): void {
  test(title, async () => {
    const etcd = `127.0.0.1:${await freePort()}`;
    const listen = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--etcd-listen', etcd];
    const node = new Command(
      ['serve', '--data', join(temporaryDirectory(), 'node'), '--durability', 'os', ...listen],
      {
        nodeFlags: [`--max-old-space-size=${heapMib}`, '--max-semi-space-size=2'],
        env: { NODE_V8_COVERAGE: undefined, KVORUM_NODE_REQUEST_TIMEOUT_MS: '2m' },
      },
    );
    const { clients } = JSON.parse(await node.line(/"event":"listening"/));
    const store = await connect({ endpoints: [clients], timeoutMs: 120_000 });
    try {
      await run({ store, rest: new RestClient(clients), clients, etcd });
      await until(async () => (await gauge(etcd, 'answers_held_bytes')) < MIB, 'the release of all memory');
    } finally {
      await store.close();
      await node.stop();
    }
  });
}

async function gauge(address: string, name: string): Promise<number> {
  const text = await (await fetch(`http://${address}/metrics`)).text();
  return Number(new RegExp(`^kvorum_${name} (.+)$`, 'm').exec(text)![1]);
}

/** Resolves with the response's head. Nothing of the body is read. */
const openStream = (address: string, path: string): Promise<IncomingMessage> =>
  new Promise((resolve, reject) =>
    get(`http://${address}/v1/${path}`, { agent: false }, resolve).on('error', reject),
  );

/** Reads up to the end of the first server-sent event with data, and returns its lines. */
async function firstEvent(response: IncomingMessage): Promise<string[]> {
  const parts: string[] = [];
  let hasData = false;
  for await (const part of response.setEncoding('utf8')) {
    const tail = (parts.at(-1) ?? '').slice(-5) + part;
    parts.push(part);
    hasData ||= tail.includes('data: ');
    if (hasData && tail.endsWith('\n\n')) break;
  }
  const block = parts
    .join('')
    .split('\n\n')
    .find((one) => one.includes('data: '));
  assert.ok(block, 'the stream ended');
  return block.split('\n');
}

const dataOf = (lines: readonly string[]) => JSON.parse(lines.at(-1)!.slice('data: '.length));

const watchOf = (prefix: string, start_revision: number): WatchRequest =>
  WatchRequest.create({
    create_request: WatchCreateRequest.create({
      key: Buffer.from(`${prefix}/`),
      range_end: Buffer.from(`${prefix}0`),
      start_revision,
      prev_kv: true,
    }),
  });

async function fill(store: Store, count: number): Promise<void> {
  for (let at = 0; at < count; at += 10_000)
    await store.batch(
      Array.from({ length: 10_000 }, (_, i) => ({ type: 'put', key: `k/${at + i}`, value: 'v' })),
    );
}

scenario('shows the ends of large payloads when a queue is inspected', 96, async ({ store, rest }) => {
  const id = await queue(store, 'q').enqueue(0);
  const payload = `["€",${'{},'.repeat(2_500_000)}"€"]`;
  await store.put(['queue', 'q', 'value', id], payload);
  const { waitingJobs } = await rest.json('queues/q');
  assert.equal(waitingJobs, [
    { id, attempts: 0, payload: `${payload.slice(0, 998)}...${payload.slice(-998)}` },
  ]);
  await store.put(['queue', 'q', 'dead', 'foreign'], payload);
  assert.match((await rest.json('queues/q')).deadJobs[0].error, 'damaged');
});

scenario('sends values of control bytes as JSON from every route', 64, async ({ store, rest, clients }) => {
  const live = await openStream(clients, 'watch?prefix=c/');
  await store.batch(['c/1', 'c/2'].map((key) => ({ type: 'put', key, value: CONTROL })));
  const intact = (entries: { value: string }[]): number =>
    entries.filter(({ value }) => value === CONTROL).length;
  assert.is(intact(dataOf(await firstEvent(live)).events), 2);
  assert.is(intact([await rest.json('kv/c/1', { headers: { accept: 'application/json' } })]), 1);
  assert.is(intact((await rest.json('kv?prefix=c/')).entries), 1);
  assert.is(
    intact((await rest.post('txn', { then: [{ type: 'range', prefix: 'c/' }] })).results[0].entries),
    2,
  );
});

scenario('encodes a large revision for its watchers in turn when they do not read', 96, async (site) => {
  const watchers = await Promise.all(
    Array.from({ length: 8 }, () => openStream(site.clients, 'watch?prefix=c/')),
  );
  // Text of this size is more than the kernel buffers.
  const value = 'x'.repeat(7 * MIB);
  await site.store.batch(['c/1', 'c/2'].map((key) => ({ type: 'put', key, value })));
  const heldBytes = await gauge(site.etcd, 'answers_held_bytes');
  const counts = await Promise.all(watchers.map(async (one) => dataOf(await firstEvent(one)).events.length));
  assert.ok(heldBytes <= 64 * MIB, `${heldBytes} bytes`);
  assert.equal(counts, Array(8).fill(2));
});

scenario('ends a watch for good when the previous values of a revision are too large', 96, async (site) => {
  const { store, rest, clients, etcd } = site;
  for (let i = 0; i < 17; i++) await store.put(`p/${i}`, CONTROL);
  const before = (await store.put('p/small', 'x')).revision;
  const live = await openStream(clients, 'watch?prefix=p/&previous');
  const { revision } = await store.deleteRange({ prefix: 'p/' });
  const seen: number[] = [];
  const error = await rejects(async () => {
    for await (const event of store.watch({ prefix: 'p/', prevKv: true, fromRevision: before }))
      if (seen.push(event.revision) > 1) return;
  }, 'REQUEST_TOO_LARGE');
  assert.equal([seen, error.details['revision']], [[before], revision]);
  const path = `watch?prefix=p/&previous&from=${revision}`;
  const [kind, id] = await firstEvent(live);
  assert.is(kind, 'event: error');
  await rest.json(path, { headers: { 'last-event-id': id!.slice('id: '.length) } }, 413);
  const grpc = grpcTransport(etcd);
  for await (const { created, canceled, cancel_reason } of grpc.call(WATCH, watchOf('p', revision))) {
    if (created) continue;
    assert.ok(canceled && cancel_reason.includes('too large'));
    break;
  }
  await grpc.close();
  assert.is(
    dataOf(await firstEvent(await openStream(clients, `watch?prefix=p/&from=${revision}`))).events.length,
    18,
  );
});

scenario('streams or rejects a range with more entries than fit the heap', 64, async ({ store, etcd }) => {
  await fill(store, 80_000);
  const range = { key: Buffer.from('k/'), range_end: Buffer.from('k0') };
  const grpc = grpcTransport(etcd);
  const counts = async (more: Partial<RangeRequest>): Promise<number[]> => {
    const all: number[] = [];
    for await (const { kvs } of grpc.call(RANGE, RangeRequest.create({ ...range, ...more })))
      all.push(kvs.length);
    return all;
  };
  assert.equal(await counts({}), [80_000]);
  assert.match(String(await thrownBy(counts({ sort_target: 3, sort_order: 1 }))), 'too large');
  await grpc.close();
  await rejects(store.range('k/'), 'REQUEST_TOO_LARGE');
});

scenario('reads no history for the watches of a stream that is not read', 64, async ({ store, etcd }) => {
  const watches = 30;
  await fill(store, 10_000);
  const session = connectHttp2(`http://${etcd}`);
  const stream = session.request({
    ':method': 'POST',
    ':path': WATCH.path,
    'content-type': 'application/grpc',
  });
  for (let i = 0; i < watches; i++) stream.write(encodeFrame(WatchRequest, watchOf('k', 1)));
  await until(async () => (await gauge(etcd, 'watches')) === watches, 'all watches', 60_000);
  await until(async () => (await gauge(etcd, 'watches_behind')) === 0, 'the end of the catch-up', 60_000);
  // Each watch sends `created`, and then its one revision.
  let [messages, rest] = [0, Buffer.alloc(0)];
  for await (const part of stream) {
    rest = Buffer.concat([rest, part]);
    for (; rest.length >= 5 && rest.length >= 5 + rest.readUInt32BE(1); messages++)
      rest = rest.subarray(5 + rest.readUInt32BE(1));
    if (messages === 2 * watches) break;
  }
  session.destroy();
  assert.is(messages, 2 * watches);
});

scenario('sends a revision of 20,000 deletes from history on every protocol', 64, async (site) => {
  const { store, clients, etcd } = site;
  await fill(store, 20_000);
  const { revision } = await store.deleteRange({ prefix: 'k/' });
  const { events } = dataOf(
    await firstEvent(await openStream(clients, `watch?prefix=k/&previous&from=${revision}`)),
  );
  assert.equal([events.length, events.at(-1).previous.value], [20_000, 'v']);
  for (const transport of [grpcTransport(etcd), jsonTransport(etcd)]) {
    for await (const { created, events } of transport.call(WATCH, watchOf('k', revision))) {
      if (created) continue;
      assert.equal([events.length, events.at(-1)?.prev_kv?.value.length], [20_000, 1]);
      break;
    }
    await transport.close();
  }
  for await (const update of store.watchRevisions({ prefix: 'k/', prevKv: true, fromRevision: revision })) {
    assert.is(update.type === 'changes' && update.events.length, 20_000);
    break;
  }
});

test.run();
