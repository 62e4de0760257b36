/** Tests the session store with Express and Fastify, and the store of express-rate-limit. */
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { promisify } from 'node:util';
import fastifyCookie from '@fastify/cookie';
import fastifySession from '@fastify/session';
import express from 'express';
import { rateLimit } from 'express-rate-limit';
import session from 'express-session';
import fastify from 'fastify';
import * as assert from 'uvu/assert';
import { open, type Store } from '../../../src/index.ts';
import { KvorumRateLimitStore } from '../../../src/layers/adapters/express_rate_limit.ts';
import { KvorumSessionStore } from '../../../src/layers/adapters/session.ts';
import { rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

declare module 'express-session' {
  interface SessionData {
    name: string;
  }
}
declare module 'fastify' {
  interface Session {
    name?: string;
  }
}

const HOUR_MS = 3_600_000;
const secret = 'a secret of at least thirty-two characters';

/** Holds one request inside its handler, after its session was read. */
class Gate {
  release: (() => void) | undefined;
  wait = (): Promise<void> => new Promise((resolve) => (this.release = resolve));

  async during(request: Promise<unknown>, work: () => Promise<unknown>): Promise<void> {
    await until(() => this.release !== undefined);
    await work();
    this.release!();
    this.release = undefined;
    await request;
  }
}

/** A server with a visitor who keeps the first cookie. */
async function visit(app: express.Express) {
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  let cookie = '';
  return {
    url,
    async get(path: string): Promise<string> {
      const response = await fetch(url + path, { headers: { cookie } });
      cookie ||= response.headers.get('set-cookie')?.split(';')[0] ?? '';
      return response.text();
    },
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  };
}

function sessionApp(store: Store, gate: Gate): express.Express {
  const options = { secret, resave: false, saveUninitialized: false, cookie: { maxAge: HOUR_MS } };
  return express()
    .use(session({ ...options, store: new KvorumSessionStore(store) }))
    .get('/login/:name/:hours', (request, response) => {
      request.session.name = request.params.name;
      request.session.cookie.maxAge = Number(request.params.hours) * HOUR_MS;
      response.end();
    })
    .get('/last/:hours', (request, response) => {
      request.session.cookie.maxAge = Number(request.params.hours) * HOUR_MS;
      response.end();
    })
    .get('/odd', (request, response) => {
      Object.assign(request.session, {
        name: 'ann',
        page: Number.NaN,
        flash: [new Error('x')],
        seen: new Set([1]),
      });
      response.end();
    })
    .get('/name', (request, response) => response.send(request.session.name ?? 'nobody'))
    .get('/slow', (_, response) => gate.wait().then(() => response.end()))
    .get('/slow/save', async (request, response) => {
      request.session.name ??= 'new';
      if ('early' in request.query) {
        await promisify(request.session.save).call(request.session);
        response.write('sent');
      }
      await gate.wait();
      request.session.name += ' again';
      response.end();
    })
    .get('/regenerate', (request, response) => request.session.regenerate(() => response.end()))
    .get('/clear', (request, response) => request.sessionStore.clear!(() => response.end()))
    .get('/logout', (request, response) => request.session.destroy(() => response.end()));
}

/** The remaining lifetime of every key. */
async function hoursLeft(store: Store): Promise<number[]> {
  const { entries } = await store.range();
  return entries.map(({ expiresAtMs }) => Math.round((expiresAtMs! - Date.now()) / HOUR_MS));
}

test('does not bring an Express session back when a slow request touches it after the logout', async () => {
  await using store = await open({ memory: true });
  const gate = new Gate();
  using site = await visit(sessionApp(store, gate));
  await site.get('/login/ann/1');
  assert.is(await site.get('/name'), 'ann');
  await gate.during(site.get('/slow'), () => site.get('/logout'));
  assert.is(await site.get('/name'), 'nobody');
  assert.is(await store.count(), 0);
});

for (const ending of ['logout', 'regenerate', 'clear'])
  test(`does not bring an Express session back when a slow request saves it after ${ending} elsewhere`, async () => {
    await using store = await open({ memory: true });
    const gate = new Gate();
    const [here, elsewhere] = [sessionApp(store, gate), sessionApp(store, gate)];
    using site = await visit(express().use('/elsewhere', elsewhere).use(here));
    await site.get('/login/ann/1');
    await gate.during(site.get('/slow/save'), () => site.get('/name'));
    assert.is(await site.get('/name'), 'ann again');
    await gate.during(site.get('/slow/save'), () => site.get(`/elsewhere/${ending}`));
    assert.is(await site.get('/name'), 'nobody');
  });

test('does not bring a new Express session back when its request has saved it before the logout', async () => {
  await using store = await open({ memory: true });
  const gate = new Gate();
  using site = await visit(sessionApp(store, gate));
  await gate.during(site.get('/slow/save?early'), () => site.get('/clear'));
  assert.is(await store.count(), 0);
});

test('stores a loaded session under another id', async () => {
  await using store = await open({ memory: true });
  const sessions = promised(new KvorumSessionStore(store));
  await sessions.set('a', lasting(1));
  await sessions.set('b', (await sessions.get('a'))!);
  assert.equal(await hoursLeft(store), [1, 1]);
});

test('keeps the newer data and expiry of an Express session when a slow request touches it', async () => {
  await using store = await open({ memory: true });
  const gate = new Gate();
  using site = await visit(sessionApp(store, gate));
  await site.get('/login/ann/1');
  await gate.during(site.get('/slow'), () => site.get('/login/bob/50'));
  assert.equal(await hoursLeft(store), [50]);
  assert.is(await site.get('/name'), 'bob');
});

test('keeps a login when its session holds values that JSON changes', async () => {
  await using store = await open({ memory: true, strict: true });
  using site = await visit(sessionApp(store, new Gate()));
  await site.get('/odd');
  assert.is(await site.get('/name'), 'ann');
});

test("keeps a session for as long as a request says when it changes only the cookie's lifetime", async () => {
  await using store = await open({ memory: true });
  using site = await visit(sessionApp(store, new Gate()));
  await store.advanceTime(100 * HOUR_MS);
  await site.get('/login/ann/5');
  for (const hours of [2, 30]) {
    await site.get(`/last/${hours}`);
    assert.equal([await site.get('/name'), await hoursLeft(store)], ['ann', [100 + hours]]);
  }
  await site.get('/last/0');
  assert.equal([await site.get('/name'), await store.count()], ['nobody', 0]);
});

test('writes a hundred parallel saves of one Fastify session with a few transactions', async () => {
  await using store = await open({ memory: true });
  const sessions = new KvorumSessionStore(store);
  await promised(sessions).set('id', lasting(1));
  const save = (generation: string, session: object) =>
    new Promise((resolve) =>
      sessions.compareAndSet('id', generation, session, (error) => resolve(Object(error).code)),
    );
  const saves = Array.from({ length: 100 }, (_, n) => save(n === 50 ? 'other' : 'id', { ...lasting(1), n }));
  const tooLarge = save('id', { text: 'x'.repeat(9 * 2 ** 20) });
  assert.equal([(await Promise.all(saves)).filter(Boolean), await tooLarge], [['ENOENT'], 'VALUE_TOO_LARGE']);
  const all = await new Promise<Record<string, { n: number }>>((resolve) =>
    sessions.all((_, found) => resolve(found!)),
  );
  assert.equal([all['id']!.n, (await store.getEntry(['session', 'id']))!.version], [99, 3]);
});

function promised(sessions: KvorumSessionStore) {
  return {
    get: promisify<string, { cookie: { expires: string } } | undefined>((id, done) => sessions.get(id, done)),
    set: promisify(sessions.set.bind(sessions)),
    touch: promisify(sessions.touch.bind(sessions)),
    length: promisify(sessions.length.bind(sessions)),
    clear: promisify(sessions.clear.bind(sessions)),
  };
}
const lasting = (hours: number) => ({
  cookie: { expires: new Date(Date.now() + hours * HOUR_MS), originalMaxAge: HOUR_MS },
});

test('takes a stored value that is no object for no session', async () => {
  await using store = await open({ memory: true });
  const sessions = promised(new KvorumSessionStore(store));
  await store.put(['session', 'a'], 'null');
  assert.is(await sessions.get('a'), null);
  await sessions.touch('a', lasting(1));
});

test('keeps the extended expiry when a touched session is read and saved again', async () => {
  await using store = await open({ memory: true });
  const sessions = promised(new KvorumSessionStore(store));
  await sessions.set('a', lasting(1));
  await sessions.touch('a', lasting(5));
  assert.equal(await hoursLeft(store), [5]);
  await sessions.set('a', (await sessions.get('a'))!);
  assert.equal(await hoursLeft(store), [5]);
});

test('keeps the expiry of a save when it lands between the read and the write of a touch', async () => {
  await using store = await open({ memory: true });
  const sessions = promised(new KvorumSessionStore(store));
  await sessions.set('a', lasting(1));
  await Promise.all([sessions.touch('a', lasting(5)), sessions.set('a', lasting(50))]);
  assert.equal(await hoursLeft(store), [50]);
});

test('uses ttlMs when a cookie has no expiry, and deletes a session whose cookie has expired', async () => {
  await using store = await open({ memory: true });
  const sessions = promised(new KvorumSessionStore(store, { ttlMs: 3 * HOUR_MS }));
  await sessions.set('a', { cookie: { expires: null } });
  await sessions.set('b', lasting(1));
  await sessions.set('b', lasting(-1));
  assert.equal([await hoursLeft(store), await sessions.length()], [[3], 1]);
  await sessions.clear();
  assert.is(await store.count(), 0);
  await rejects(() => new KvorumSessionStore(store, { ttl: 60 } as never), 'INVALID_ARGUMENT');
  await store.close();
  await rejects(sessions.get('a'), 'CLOSED');
});

for (const ending of ['destroy', 'regenerate'] as const) {
  test(`does not bring a Fastify session back when a slow request saves it after ${ending}`, async () => {
    await using store = await open({ memory: true });
    const gate = new Gate();
    await using app = fastify();
    await app.register(fastifyCookie);
    await app.register(fastifySession, {
      secret,
      saveUninitialized: false,
      cookie: { secure: false, maxAge: HOUR_MS },
      store: new KvorumSessionStore(store),
    });
    app.get('/ann', async (request) => (request.session.name = 'ann'));
    app.get('/bob', async (request) => (request.session.name = 'bob'));
    app.get('/name', async (request) => request.session.name ?? 'nobody');
    app.get('/slow', (request) => gate.wait().then(() => (request.session.name = 'late')));
    app.get('/end', (request) => request.session[ending]().then(() => 'ended'));
    const [cookie] = (await app.inject('/ann')).cookies;
    const get = async (url: string): Promise<string> => {
      const { statusCode, body } = await app.inject({ url, cookies: { [cookie!.name]: cookie!.value } });
      assert.is(statusCode, 200, body);
      return body;
    };
    assert.is(await get('/name'), 'ann');
    await Promise.all(Array.from({ length: 10 }, () => get('/bob')));
    assert.equal([await get('/name'), await hoursLeft(store)], ['bob', [1]]);
    await gate.during(get('/slow'), () => get('/end'));
    assert.is(await get('/name'), 'nobody');
    assert.is(await store.count(), ending === 'destroy' ? 0 : 1);
  });
}

test('lets exactly 5 requests pass when 20 arrive at once at two servers with a limit of 5', async () => {
  await using store = await open({ memory: true });
  const limiter = (name: string, limit: number) =>
    rateLimit({ windowMs: HOUR_MS, limit, store: new KvorumRateLimitStore(store, name) });
  const app = () => express().use(limiter('all', 100), limiter('login', 5), (_, response) => response.end());
  using one = await visit(app());
  using other = await visit(app());
  const responses = await Promise.all(
    Array.from({ length: 20 }, (_, at) => fetch((at % 2 ? one : other).url)),
  );
  assert.equal(responses.map(({ status }) => status).sort(), [...Array(5).fill(200), ...Array(15).fill(429)]);
  assert.equal(await hoursLeft(store), [1, 1]);
});

test('keeps the end of the window, and never counts below zero, when hits are added and taken back', async () => {
  await using store = await open({ memory: true });
  const hits = new KvorumRateLimitStore(store, 'login');
  hits.init({ windowMs: HOUR_MS });
  await hits.decrement('ann');
  assert.is(await hits.get('ann'), undefined);
  const { resetTime } = await hits.increment('ann');
  hits.init({ windowMs: 2 * HOUR_MS });
  assert.equal(await hits.increment('ann'), { totalHits: 2, resetTime });
  for (let i = 0; i < 3; i++) await hits.decrement('ann');
  assert.equal(await hits.get('ann'), { totalHits: 0, resetTime });
  await hits.increment('bob');
  await hits.resetKey('ann');
  assert.equal(await hoursLeft(store), [2]);
  await hits.resetAll();
  assert.is(await store.count(), 0);
});

test('counts from 1 when the window has ended, and refuses a limiter without name or window', async () => {
  await using store = await open({ memory: true });
  await rejects(() => new KvorumRateLimitStore(store, { prefix: 'a' } as never), 'INVALID_ARGUMENT');
  const hits = new KvorumRateLimitStore(store, 'login');
  await rejects(hits.increment('ann'), 'INVALID_ARGUMENT');
  hits.init({ windowMs: 20 });
  await hits.increment('ann');
  await until(async () => (await hits.increment('ann')).totalHits === 1);
});

test('leaves no counter behind when a hit is taken back just after its window', async () => {
  await using store = await open({ memory: true });
  const hits = new KvorumRateLimitStore(store, 'login');
  hits.init({ windowMs: 2 });
  for (let round = 0; round < 5; round++) {
    await hits.increment('ann');
    // Blocks the event loop, so that no timer deletes the expired counter.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
    await hits.decrement('ann');
    await until(async () => (await store.count()) === 0);
  }
});

test.run();
