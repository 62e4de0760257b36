/**
 * What systems.ts runs on each system: `scenarios.js NAME ARGUMENTS...`, in an empty directory. It
 * uses only the built package, and exits with 0 if the scenario has passed.
 */
import * as assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { get } from 'node:http';
import { createInterface } from 'node:readline';
import { json } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { connect, open, stringCodec } from 'kvorum';

const SELF = fileURLToPath(import.meta.url);
const COMMAND = fileURLToPath(new URL('../../../esm/cli/main.js', import.meta.url));
/** An emulator does not follow into the programs that its guest starts. */
const EMULATOR: string[] = JSON.parse(process.env['SCENARIO_EMULATOR'] ?? '[]');
const TIMEOUT_MS = 120_000;
const config = { storage: { memtableSizeBytes: 1 << 20 }, node: { requestTimeoutMs: TIMEOUT_MS } };
const RECORDS = 3_000;

const children = new Set<ChildProcess>();
process.on('exit', () => {
  for (const child of children) child.kill('SIGKILL');
});

function start(...args: string[]) {
  const [program, ...rest] = [...EMULATOR, process.execPath, ...args];
  const child = spawn(program!, rest, { stdio: ['ignore', 'pipe', 'inherit'] });
  children.add(child);
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const ended = once(child, 'exit');
  return {
    ended,
    async line(pattern: RegExp): Promise<string> {
      for (let next = await lines.next(); !next.done; next = await lines.next())
        if (pattern.test(next.value)) return next.value;
      throw new Error(`${args.join(' ')} ended without printing ${pattern}`);
    },
    async kill() {
      child.kill('SIGKILL');
      await ended;
    },
  };
}

async function kvorum(...args: string[]) {
  const command = start(COMMAND, ...args);
  const output = await command.line(/./);
  assert.deepEqual(await command.ended, [0, null]);
  return output;
}

const openText = async (path: string, more = {}) =>
  (await open({ path, config, keys: 'utf8', ...more })).withCodec(stringCodec);
const recordOf = (n: number) => `${n} `.repeat(200);

/** Leaves several tables, a log after them, a deleted key and a key with a TTL. */
async function fill(store: Awaited<ReturnType<typeof openText>>) {
  for (let from = 0; from < RECORDS; from += 100)
    await Promise.all(Array.from({ length: 100 }, (_, n) => store.put(`k/${from + n}`, recordOf(from + n))));
  await store.delete('k/0');
  await store.put('ttl', 'é', { ttlMs: 3_600_000 });
}

async function assertFilled(store: Awaited<ReturnType<typeof openText>>) {
  const entries = (await collect(store.scan('k/'))).map(({ key, value }) => [key, value]);
  const expected = Array.from({ length: RECORDS - 1 }, (_, n) => [`k/${n + 1}`, recordOf(n + 1)]);
  assert.deepEqual(Object.fromEntries(entries), Object.fromEntries(expected));
  assert.equal(await store.get('ttl'), 'é');
}

async function collect<T>(items: AsyncIterable<T>) {
  const all: T[] = [];
  for await (const item of items) all.push(item);
  return all;
}

const SCENARIOS: Record<string, (...args: string[]) => Promise<void>> = {
  /** Counts, prints each acknowledged count, and runs until it is killed. */
  async count(shared) {
    const store = await openText('data', { shared: shared === 'shared' });
    for (;;) console.log(await store.increment('count'));
  },

  async kill() {
    for (const round of [1, 2]) {
      const counter = start(SELF, 'count');
      const acknowledged = Number(await counter.line(/00$/));
      await assert.rejects(openText('data'), { code: 'LOCKED', message: /shared: true/ });
      await counter.kill();
      const store = await openText('data');
      assert.ok(Number(await store.get('count')) >= Math.max(acknowledged, 100 * round));
      await store.close();
    }
  },

  async share() {
    const owner = start(SELF, 'count', 'shared');
    await owner.line(/^10$/);
    const guest = await openText('data', { shared: true });
    assert.ok(Number(await guest.get('count')) >= 10);
    await kvorum('--data', 'data', 'put', 'colour', 'blue');
    const counting = Promise.all(Array.from({ length: 200 }, () => guest.increment('guest')));
    await owner.kill();
    await counting;
    assert.deepEqual([await guest.get('guest'), await guest.get('colour')], ['200', 'blue']);
    assert.equal(await kvorum('--data', 'data', 'get', 'guest'), '200');
    await guest.close();
    assert.equal(await kvorum('--data', 'data', 'get', 'colour'), 'blue');
  },

  async readers() {
    const store = await open({ path: 'data', config, keys: 'utf8', readers: 2 });
    const module = `data:text/javascript,export default (reader) => {
      for (let n = 1; n < ${RECORDS}; ) {
        const value = reader.get('k/' + n);
        if (value === undefined) continue;
        if (Buffer.from(value).toString() !== (n + ' ').repeat(200)) return n;
        n++;
      }
      return 'all';
    }`;
    const reading = Promise.all(store.readers.map((reader) => reader.run(module)));
    await fill(store.withCodec(stringCodec));
    assert.deepEqual(await reading, ['all', 'all']);
    await store.close();
  },

  async cluster(...ports) {
    const address = (at: number) => `127.0.0.1:${ports[at]}`;
    const endpoints = [0, 1, 2].map(address);
    const members = endpoints.map((client, at) => `${at + 1}=${address(at + 3)}/${client}`).join();
    const nodes = endpoints.map((client, at) =>
      start(
        ...[COMMAND, 'serve', '--data', `node${at}`, '--cluster', members, '--etcd-listen', 'none'],
        ...['--listen', client, '--peer-listen', address(at + 3)],
      ),
    );
    await Promise.all(nodes.map((node) => node.line(/"event":"listening"/)));
    const store = (await connect({ endpoints, keys: 'utf8', timeoutMs: TIMEOUT_MS })).withCodec(stringCodec);
    for (let n = 0; n < 20; n++) await store.increment('count');
    const [response] = await once(get(`http://${endpoints[0]}/v1/status`, { agent: false }), 'response');
    const { leader } = (await json(response)) as { leader: number };
    await nodes[leader - 1]!.kill();
    for (let n = 0; n < 20; n++) await store.increment('count');
    assert.equal(await store.get('count'), '40');
    await store.close();
    await Promise.all(nodes.map((node) => node.kill()));
  },

  async backup() {
    const store = await openText('data', { backup: { to: 'archive', compress: true } });
    await fill(store);
    await store.close();
    await kvorum('restore', '--from', 'archive', '--data', 'restored', '--json');
    await SCENARIOS['check']!('restored');
  },

  /** Ends as a crash does, so that the next system has a log to replay. */
  async write(path) {
    await fill(await openText(path));
    process.exit(0);
  },

  async check(path) {
    const store = await openText(path);
    await assertFilled(store);
    await store.put(`seen/${process.platform}/${process.arch}`, '');
    await store.close();
  },
};

const [name, ...args] = process.argv.slice(2);
await SCENARIOS[name!]!(...args);
