/** Tests the watch route with a client that follows the HTML standard's rules for an EventSource. */
import * as assert from 'uvu/assert';
import type { Store } from '../../../src/index.ts';
import { failureOf } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

let server: TestServer;
let store: Store;
test.before(async () => {
  server = await startTestServer();
  store = server.embedded();
});
test.after(() => server.stop());

class Source {
  readonly keys: string[] = [];
  lastId = '';
  readonly #query: string;
  #reader: ReadableStreamDefaultReader<string> | undefined;
  #unparsed = '';

  constructor(query: string) {
    this.#query = query;
  }

  /** Connects and reads the first block. */
  async connect(): Promise<void> {
    const headers = this.lastId === '' ? {} : { 'last-event-id': this.lastId };
    const response = await new RestClient(server.tcp).request(`watch?${this.#query}`, { headers });
    assert.is(response.status, 200);
    this.#reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
    await this.readBlock();
  }

  /** Waits until the text has arrived, without parsing it. */
  async receive(text: string): Promise<void> {
    while (!this.#unparsed.includes(text)) {
      const { done, value } = await this.#reader!.read();
      assert.not.ok(done, 'the stream ended');
      this.#unparsed += value;
    }
  }

  async readBlock(): Promise<void> {
    await this.receive('\n\n');
    const [block = ''] = this.#unparsed.split('\n\n');
    this.#unparsed = this.#unparsed.slice(block.length + 2);
    this.lastId = /^id: (.*)$/m.exec(block)?.[1] ?? this.lastId;
    const data = /^data: (.*)$/m.exec(block)?.[1];
    if (data !== undefined) for (const { key } of JSON.parse(data).events) this.keys.push(key);
  }

  async readUpTo(key: string): Promise<void> {
    while (!this.keys.includes(key)) await this.readBlock();
  }

  /** Drops the connection, and with it any block that was not read to its end. */
  cut(): Promise<void> {
    this.#unparsed = '';
    return this.#reader!.cancel();
  }
}

test('an SSE watch delivers missed changes when disconnected before the first event', async () => {
  const source = new Source('prefix=first/');
  await source.connect();
  await source.cut();
  await store.put('first/missed', 'x');
  await source.connect();
  await store.put('first/later', 'x');
  await source.readUpTo('first/later');
  await source.cut();
  assert.equal(source.keys, ['first/missed', 'first/later']);
});

test('an SSE watch delivers a revision exactly once when disconnected in the middle of it', async () => {
  const source = new Source('prefix=cut/');
  await source.connect();
  await store.batch(['cut/a', 'cut/b'].map((key) => ({ type: 'put', key, value: 'x' })));
  await source.receive('cut/a');
  await source.cut();
  await source.connect();
  await store.put('cut/c', 'x');
  await source.readUpTo('cut/c');
  await source.cut();
  assert.equal(source.keys, ['cut/a', 'cut/b', 'cut/c']);
});

test('an SSE watch keeps its future start revision when it reconnects', async () => {
  const { revision } = await store.put('future/0', 'x');
  const source = new Source(`prefix=future/&from=${revision + 2}`);
  await source.connect();
  await source.cut();
  // The store has not reached the start yet.
  await source.connect();
  await source.cut();
  for (const key of ['future/1', 'future/2']) await store.put(key, 'x');
  await source.connect();
  await source.readUpTo('future/2');
  await source.cut();
  assert.equal(source.keys, ['future/2']);
});

test('an idle SSE watch resumes when disconnected right after a compaction', async () => {
  const source = new Source('prefix=quiet/');
  await source.connect();
  await store.put('other', 'x');
  const { revision } = await store.put('other', 'y');
  await store.maintenance.compact(revision);
  // Progress never overtakes events, so this event shows that no timer was needed.
  await store.put('quiet/marker', 'x');
  await source.readBlock();
  assert.equal([source.lastId, source.keys], [String(revision), []]);
  await source.cut();
  await source.connect();
  await source.readUpTo('quiet/marker');
  await source.cut();
});

test('an SSE watch gets COMPACTED when changes were compacted while it was disconnected', async () => {
  const { revision } = await store.put('lost/1', 'x');
  await store.delete('lost/1');
  await store.maintenance.compact((await store.put('other', 'x')).revision);
  const headers = { 'last-event-id': String(revision) };
  assert.is(
    (await new RestClient(server.tcp).json('watch?prefix=lost/', { headers }, 410)).code,
    'COMPACTED',
  );
});

test('an SSE watch gets FUTURE_REVISION when it resumes beyond the current revision', async () => {
  const { revision } = await store.put('ahead/1', 'x');
  const headers = { 'last-event-id': String(revision + 1) };
  const problem = await new RestClient(server.tcp).json('watch?prefix=ahead/', { headers }, 400);
  assert.is(problem.code, 'FUTURE_REVISION');
});

test('rejects a point-in-time REST read when its timestamp is ambiguous', async () => {
  const rest = new RestClient(server.tcp);
  const seconds = Math.floor(Date.now() / 1_000);
  for (const at of ['2026', `${seconds}`, '01/02/2026', '2001-01-02'])
    assert.is((await rest.json(`kv?at=${encodeURIComponent(at)}`, {}, 400)).code, 'INVALID_ARGUMENT', at);
  for (const at of ['2001-01-02T10:00Z', '2001-01-02T10:00:00+01:00', '1000000000000']) {
    const { code } = await rest.json(`kv?at=${encodeURIComponent(at)}`, {}, 410);
    assert.is(code, 'COMPACTED', at);
  }
  assert.match((await failureOf(store.count({ atTimeMs: seconds }))).message, 'looks like seconds');
});

test.run();
