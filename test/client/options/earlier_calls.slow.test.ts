/**
 * Makes the same calls with release 0.2.0 and with this build. A call that 0.2.0 answered correctly gives the
 * same result and leaves the same keys, whatever else its objects carry.
 */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import * as assert from 'uvu/assert';
import * as today from '../../../src/index.ts';
import { unpackProgram } from '../../releases/kept_program.ts';
import { rejects } from '../../support/outcomes.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { warningsOf } from './words.ts';
import { itemsOf, LEASE, outcomeOf } from './world.ts';

type Library = typeof today;
type Store = today.Store;
/** Arguments are unchecked, as those of a JavaScript caller. */
type Call = (store: Store, given: never) => unknown;

let earlier: Library;
const stores = new Map<Library, Store>();
let strict: Store;
/** The revision of the first write of the last `reset`. */
let first = 0;

test.before(async () => {
  earlier = await import(pathToFileURL(unpackProgram('0.2.0').index).href);
  for (const library of [earlier, today]) stores.set(library, await library.open({ memory: true }));
  // The first increment raises the feature level, which takes a revision.
  await stores.get(today)!.increment('a');
  strict = await today.open({ memory: true, strict: true });
});
test.after(async () => {
  for (const store of [...stores.values(), strict]) await store.close();
});

const fields = (own: object, given: object): never => ({ ...given, ...own }) as never;
const operation =
  (own: object): Call =>
  (store, given) =>
    store.txn({ then: [fields(own, given)] });
const PUT = { type: 'put', key: 'b', value: 'w' } as const;
const DELETE = { type: 'delete', key: 'a' } as const;
/** Replaces the key of a spread result, because a range takes a key or bounds. */
const RANGE = { key: undefined, prefix: 'p/' };

const CALLS: Readonly<Record<string, Call>> = {
  get: (store, given) => store.get('a', given),
  getEntry: (store, given) => store.getEntry('a', given),
  // 0.2.0 wrote the key and value of the options instead of its arguments, if they had a lease.
  put: (store, given) => store.put('b', 'w', fields({ key: 'b', value: 'w' }, given)),
  delete: (store, given) => store.delete('a', given),
  deleteRange: (store, given) => store.deleteRange(fields(RANGE, given)),
  touch: (store, given) => store.touch('a', fields({ ttlMs: 90_000 }, given)),
  increment: (store, given) => store.increment('a', given),
  'batch of puts': (store, given) => store.batch([PUT], given),
  'batch of deletes': (store, given) => store.batch([DELETE], given),
  'txn of puts': (store, given) => store.txn({ then: [PUT] }, given),
  'txn of deletes': (store, given) => store.txn({ then: [DELETE] }, given),
  'txn request': (store, given) => store.txn(fields({ type: undefined, then: [DELETE] }, given)),
  'batch put': (store, given) => store.batch([fields(PUT, given)]),
  'batch delete': (store, given) => store.batch([fields(DELETE, given)]),
  'txn put': operation(PUT),
  'txn delete': operation(DELETE),
  'txn deleteRange': operation({ type: 'deleteRange', ...RANGE }),
  'txn get': operation({ type: 'get', key: 'a' }),
  'txn range': operation({ type: 'range', ...RANGE }),
  'txn touch': operation({ type: 'touch', key: 'a', ttlMs: 90_000 }),
  comparison: (store, given) => {
    const { value, version, modRevision, createRevision, lease, prefix, start, end, id, ...rest } =
      Object(given);
    return store.txn({ compare: [fields({ key: 'a', version: 1 }, rest)], then: [DELETE] });
  },
  scan: (store, given) => itemsOf(store.scan(fields(RANGE, given))),
  range: (store, given) => store.range(fields(RANGE, given)),
  count: (store, given) => store.count(fields(RANGE, given)),
  watch: (store, given) => itemsOf(store.watch(fields({ ...RANGE, fromRevision: first }, given)), 1),
  snapshot: async (store, given) => (await itemsOf((await store.snapshot(given)).chunks)).length > 0,
  lock: async (store, given) => (await store.lock('l', fields({ lease: undefined }, given))).release(),
  release: async (store, given) => (await store.lock('l')).release(given),
  leader: (store, given) => store.election('e').leader(given),
  'leases.grant': ({ leases }, given) => leases.grant(fields({ id: 9n, ttlMs: 90_000 }, given)),
  'leases.revoke': ({ leases }, given) => leases.revoke(LEASE, given),
  'leases.list': ({ leases }, given) => leases.list(given),
  'auth.users': ({ auth }, given) => auth.users(given),
  compact: async ({ maintenance }, given) => ({ revision: await maintenance.compact(first, given) }),
  setQuota: async ({ maintenance }, given) => ({
    revision: await maintenance.setQuota('q', fields({ maxKeys: 9 }, given)),
  }),
};

const PUTS = ['put', 'increment', 'batch of puts', 'txn of puts', 'txn request', 'batch put', 'txn put'];

/** Objects that a program passes on, and the calls that gave a wrong result by ignoring a part of them. */
const OBJECTS: Readonly<Record<string, readonly [(store: Store) => unknown, ...wrong: string[]]>> = {
  'read options': [
    () => ({ timeoutMs: 30_000, level: 'linearizable', signal: new AbortController().signal }),
  ],
  'a revision': [() => ({ revision: first + 1 }), 'snapshot', 'leader'],
  'put options': [
    () => ({ ttlMs: 90_000, timeoutMs: 30_000 }),
    'batch of puts',
    'txn of puts',
    'txn request',
  ],
  'a lease': [() => ({ lease: LEASE }), 'increment', 'batch of puts', 'txn of puts', 'txn request'],
  'page options': [
    () => ({ prefix: 'p/', limit: 1, keysOnly: true }),
    'deleteRange',
    'txn deleteRange',
    'setQuota',
  ],
  bounds: [() => ({ start: 'p/1', end: 'p/9' })],
  'an order': [() => ({ reverse: true, sortOrder: 'descend', withTotal: true })],
  'watch options': [() => ({ fromRevision: first, prevKv: true })],
  'connect options': [() => ({ endpoints: ['a:1'], user: 'u', name: 'app', timeoutMs: 30_000 })],
  "an application's context": [
    () => ({ sessionId: 's', pid: 1, user: 'u', name: 'n', timestamp: 1, index: 0, metadata: {}, log: {} }),
  ],
  'words that ask for nothing': [
    () => ({ overwrite: true, nx: false, dryRun: false, cursor: null, offset: 0 }),
  ],
  'an entry': [(store) => store.getEntry('a')],
  'an entry with a TTL': [(store) => store.getEntry('brief')],
  'an entry with a lease': [(store) => store.getEntry('leased')],
  'a watch event': [async (store) => (await itemsOf(store.watch({ key: 'a', fromRevision: first }), 1))[0]],
  'the result of a txn': [(store) => store.txn({ then: [{ type: 'get', key: 'a' }] }), 'snapshot', 'leader'],
  'the state of a lease': [
    async (store) => ({ ...(await store.leases.timeToLive(LEASE)), keys: undefined }),
    ...['batch of puts', 'txn of puts', 'txn request'],
  ],
};

/** Restores the keys that every program starts with. */
async function reset(store: Store): Promise<void> {
  for (const id of await store.leases.list()) await store.leases.revoke(id);
  await store.deleteRange({ prefix: '' });
  first = (await store.put('a', '1')).revision;
  await store.batch(['p/1', 'p/2'].map((key) => ({ type: 'put', key, value: '1' })));
  await store.put('brief', '1', { ttlMs: 600_000 });
  await store.leases.grant({ id: LEASE, ttlMs: 600_000 });
  await store.put('leased', '1', { lease: LEASE });
}

/** Leaves out what differs from run to run. */
const textOf = (value: unknown): string =>
  JSON.stringify([value], (name, one: unknown) => {
    if (name === 'expiresAtMs' || name === 'remainingMs') return one !== undefined;
    if (/revision$/i.test(name)) return Number(one) - first;
    if (typeof one === 'bigint') return String(one);
    return one instanceof Uint8Array || Object(one).type === 'Buffer'
      ? Buffer.from(one as never).toString()
      : one;
  });

/** Describes the result of a program and the keys after it. */
async function observed(
  library: Library,
  program: (store: Store, library: Library) => unknown,
): Promise<string> {
  const store = stores.get(library)!;
  await reset(store);
  return textOf([await program(store, library), (await store.range()).entries]);
}

async function assertSame(name: string, program: (store: Store, library: Library) => unknown): Promise<void> {
  const expected = await observed(earlier, program);
  await warningsOf(async () => assert.is(await observed(today, program).catch(String), expected, name));
}

for (const [kind, [make, ...wrong]] of Object.entries(OBJECTS))
  test(`every call gives the result of 0.2.0 when its object carries ${kind}`, async () => {
    for (const [name, call] of Object.entries(CALLS)) {
      const program = async (store: Store): Promise<unknown> => call(store, (await make(store)) as never);
      if (wrong.includes(name)) await rejects(observed(today, program), 'INVALID_ARGUMENT');
      else await assertSame(name, program);
    }
  });

class Refusal extends Error {
  readonly field = 'age';
}
const json = (value: unknown) => async (store: Store, library: Library) =>
  store.withCodec(library.jsonCodec()).put('b', value);
const text = (value: unknown) => async (store: Store, library: Library) =>
  store.withCodec<unknown>(library.stringCodec).put('b', value);
const loosely = (target: object, method: string, ...args: unknown[]): Promise<unknown> =>
  Reflect.apply(Reflect.get(target, method), target, args);
/** Returns what a program learns from the error of its own codec. */
async function caught(
  store: Store,
  call: (view: today.Store<unknown, unknown>) => unknown,
): Promise<unknown> {
  const fail = (): never => {
    throw new Refusal();
  };
  const error = await (async () => call(store.withCodec<unknown>({ encode: fail, decode: fail })))().catch(
    (e) => e,
  );
  return [error instanceof Refusal, error instanceof Error, Object(error).field];
}

/** Programs that a strict store rejects. */
const WARNED: Readonly<Record<string, (store: Store, library: Library) => unknown>> = {
  'an Error in JSON': json({ error: Object.assign(new Error('refused'), { code: 'E_REFUSED' }) }),
  'NaN and infinity in JSON': json([Number.NaN, Number.POSITIVE_INFINITY]),
  'an invalid date in JSON': json({ at: new Date('?') }),
  'a typed array in JSON': json({ vector: Float32Array.of(1, 2) }),
  'an empty Map, a WeakSet and a RegExp in JSON': json([new Map(), new WeakSet(), /a/]),
  'half an emoji as text': text('😀'.slice(0, 1)),
  'a String object as text': text(Object('a')),
  'bytes as text': text(Uint8Array.of(255)),
  'an array of bytes as text': text([104, 105]),
  'an ArrayBuffer as text': text(Uint8Array.of(104).buffer),
  'a timeout and a flag as text': (store) =>
    loosely(store, 'range', { timeoutMs: '30000', reverse: '', countOnly: 'yes' }),
  "a logger's level": (store) => loosely(store, 'get', 'a', { level: 'info' }),
  'a signal that is false': (store) => loosely(store, 'get', 'a', { signal: false }),
  'a replayed event': async (store) =>
    store.batch((await itemsOf(store.watch({ fromRevision: first }), 3)) as never),
  'entries as deletes': async (store) =>
    store.batch((await store.range()).entries.map((entry) => ({ ...entry, type: 'delete' }))),
  'call options after a range': (store) =>
    loosely(store, 'deleteRange', { prefix: 'p/' }, { timeoutMs: 30_000 }),
  'a method passed to map': (store) =>
    Promise.all([LEASE].map(store.leases.revoke.bind(store.leases) as never)),
  'a release as a signal handler': async (store) => {
    const lock = await store.lock('l');
    return loosely(lock, 'release', 'SIGTERM', 15);
  },
};

const SILENT: typeof WARNED = {
  'both op and is': (store) =>
    store.txn({ compare: [{ key: 'a', version: 0, op: '=', is: '>' }], then: [PUT] }),
  'a descending range that is not reversed': (store) => store.range({ reverse: false, sortOrder: 'descend' }),
  'a listed grant with a new permission': async ({ auth }) => {
    await auth.addRole('r');
    await auth.grant('r', 'read', { key: 'a' });
    await auth.grant('r', 'readwrite', (await auth.role('r')).grants[0] as never);
    const { grants } = await auth.role('r');
    await auth.deleteRole('r');
    return grants;
  },
  "an encoder's error": (store) => caught(store, (view) => view.put('b', 1)),
  "a decoder's error": (store) => caught(store, (view) => view.get('a')),
  "a decoder's error in a txn": (store) =>
    caught(store, (view) => view.txn({ then: [{ type: 'get', key: 'a' }] })),
};

for (const [name, program] of Object.entries({ ...WARNED, ...SILENT }))
  test(`a program gives the result of 0.2.0 when it uses ${name}`, async () => {
    await assertSame(name, program);
    assert.equal(await warningsOf(() => observed(today, program)), [], 'it warns only once');
    if (name in SILENT) return;
    await reset(strict);
    await rejects(async () => program(strict, today), 'INVALID_ARGUMENT');
  });

test('rejects a word when 0.2.0 gave a wrong result by ignoring it', async () => {
  const wrong: readonly (readonly [calls: readonly string[], ...objects: object[]])[] = [
    [PUTS, { NX: true }, { overwrite: false }, { expiresAtMs: 1 }, { expireIn: 5 }, { modRevision: 2 }],
    [['put', 'batch put'], { encoding: 'hex' }, { ignoreLease: true }, { version: 1 }],
    [['put'], { ifAbsnet: true }],
    [
      ['delete', 'batch delete', 'txn delete'],
      { end: 'z' },
      { prefix: true },
      { version: 1 },
      { dryRun: true },
    ],
    [['get', 'txn get'], { recursive: true }, { range_end: 'z' }, { at: 1 }],
    [['deleteRange', 'txn deleteRange'], { maxModRevision: 2 }, { match: '*1' }, { keys: ['p/1'] }],
    [['scan', 'range', 'count'], { after: 'p/1' }, { filter: () => false }, { asOf: 1 }],
    [['scan', 'range'], { offset: 1 }, { order: 'desc' }, { reverse: 'false' }],
    [['comparison'], { not: true }, { gte: 'a' }],
    [['lock'], { wait: false }, { timeout: 5 }, { ttl: 5 }],
    [['increment'], { amount: 5 }],
  ];
  const store = stores.get(today)!;
  await reset(store);
  const before = textOf(await store.range());
  for (const [names, ...objects] of wrong)
    for (const name of names)
      for (const given of objects)
        assert.is(
          await outcomeOf(() => CALLS[name]!(store, given as never)),
          'INVALID_ARGUMENT',
          `${name} ${Object.keys(given)}`,
        );
  await rejects(() => itemsOf(store.watch({ revision: 2 } as never), 1), 'INVALID_ARGUMENT');
  await rejects(loosely(store, 'deleteRange', { prefix: 'p/' }, { end: 'p/2' }), 'INVALID_ARGUMENT');
  await rejects(json({ seen: new Set([1]) })(store, today), 'INVALID_ARGUMENT');
  assert.is(textOf(await store.range()), before);
});

test('open, connect and startServer work when they share one object, as in 0.2.0', async () => {
  for (const library of [earlier, today]) {
    const root = temporaryDirectory();
    const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
    const codec = { decode: (bytes: Uint8Array) => bytes.length };
    const shared = { path: join(root, 'node'), config, logger: library.silentLogger, name: 'app', shard: 1 };
    await warningsOf(async () => {
      const server = await library.startServer({ ...shared, timeoutMs: 30_000, endpoints: [] } as never);
      try {
        await server.whenLed(30_000);
        const all = { ...shared, endpoints: [server.clientAddress], timeoutMs: 30_000, ready: true };
        await using embedded = await library.open({ ...all, path: join(root, 'embedded') });
        await using client = await library.connect({ ...all, codec } as never);
        assert.equal([await embedded.count(), await client.count()], [0, 0]);
      } finally {
        await server.stop();
      }
    });
  }
});

/** Each is `METHOD URL`, and a JSON body if it has one. */
const REQUESTS: readonly (readonly [string, object?])[] = [
  ['PUT /v1/kv/a?level=linearizable&timeout=5s&user=u'],
  ['PUT /v1/kv/brief?ttl=5M&ttlMs=300000'],
  ['PUT /v1/kv/b?prefix=a&limit=5'],
  ['GET /v1/kv/a?ttl=5s&limit=5&keysOnly=1'],
  ['GET /v1/kv?key=a&limit=5&reverse=true&prefix='],
  ['GET /v1/kv?key=a&keyBase64=YQ'],
  ['GET /v1/kv?end=bb&reverse=y&ttl=5s&previous=1'],
  ['GET /v1/kv/a?at=2001-02-03T04:05'],
  ['GET /v1/kv/a?at=12/25/2001'],
  ['POST /v1/leases?ttl=60s&id=7&level=eventual', { ttl: '60s' }],
  ['POST /v1/leases/7/keep-alive?ttl=60s', { lease: '7', ttlMs: 60_000 }],
  ['POST /v1/batch', { operations: [{ ...PUT, prevKv: true }], level: 'linearizable', name: 'import' }],
  [
    'POST /v1/batch',
    { operations: [{ ...PUT, createRevision: 2, modRevision: 2, version: 1, expiresAtMs: 5 }] },
  ],
  ['POST /v1/txn', { then: [{ ...DELETE, value: '1', modRevision: 2, version: 1, lease: '7' }] }],
  ['DELETE /v1/kv/b?level=eventual&ttl=5s', { key: 'b', value: 'w', modRevision: 2, version: 1 }],
  [
    'POST /v3/kv/put?timeout=5s',
    { key: 'Yw==', value: 'MQ==', mod_revision: '2', version: '1', serializable: true },
  ],
  ['GET /v1/kv?prefix=c'],
  ['POST /v1/increment?level=linearizable', { key: 'n' }],
];

test('a server gives the answers of 0.2.0 when requests carry parameters of other routes', async () => {
  const answers: string[][] = [];
  for (const library of [earlier, today]) {
    const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
    const server = await library.startServer({
      path: temporaryDirectory(),
      config,
      logger: library.silentLogger,
    });
    const lines: string[] = [];
    try {
      await server.whenLed(30_000);
      await warningsOf(async () => {
        for (const [line, body] of REQUESTS) {
          const [method = '', url] = line.split(' ');
          const sent = { method, body: body === undefined ? null : JSON.stringify(body) };
          const answer = await fetch(`http://${server.clientAddress}${url}`, sent);
          const content = await answer.text();
          assert.is.not(answer.status, 400, `${line}: ${content}`);
          const isComparable = answer.ok && !line.includes('/v3/');
          lines.push(
            `${line} ${answer.status} ${isComparable ? content.replace(/"(remainingMs|expiresAtMs)":\d+/g, '') : ''}`,
          );
        }
      });
    } finally {
      await server.stop();
    }
    answers.push(lines);
  }
  assert.equal(answers[1], answers[0]);
});

test.run();
