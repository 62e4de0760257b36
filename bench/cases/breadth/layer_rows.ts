/** The rows of collections, queues, the limiter and the adapters, each with the calls of both sides. */
import { spawn } from 'node:child_process';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { ClassicLevel } from 'classic-level';
import type { SessionData, Store as SessionStore } from 'express-session';
import type { Keyv } from 'keyv';
import { findBinary } from '../../../test/support/binaries.ts';
import { loadCount, type Operation } from '../../harness/load.ts';
import { track } from '../../harness/processes.ts';
import { storeOf } from './library_clients.ts';
import { http } from './message_clients.ts';
import {
  bundleUrl,
  countOf,
  HOST,
  HOUR_MS,
  must,
  type Place,
  type Rows,
  randomText,
  scaled,
  times,
  type Work,
} from './side.ts';

const CALLERS = 32;

type User = { email: string; city: number; visits: number; note: string };
type Entry = { id: number; value: User };
/** A table with a unique index on `email`, and one on `city`. */
interface Table {
  putMany(entries: Entry[]): Promise<unknown>;
  put(id: number, user: User): Promise<unknown>;
  findOne(email: string): Promise<User | undefined>;
  find(city: number, limit: number): Promise<readonly unknown[]>;
  /** Returns how many records of the city it has read. */
  scan(city: number): Promise<number>;
  /** Adds one visit to a record, and `migrate` to all. */
  update(id: number): Promise<unknown>;
  migrate(): Promise<unknown>;
  clear(): Promise<number>;
}

function tableRows(place: Place, create: (name: string) => Promise<Table>): Rows {
  const [count, note] = [scaled(place, 10_000), randomText(100)];
  const inCity = Math.ceil(count / 10);
  const userOf = (id: number): User => ({ email: `${id}@example.com`, city: id % 10, visits: 0, note });
  const entries = times(count, (id) => ({ id, value: userOf(id) }));
  const row = (
    title: string,
    workOf: (table: Table, visitsOf: (id: number) => Promise<unknown>) => Work,
    isFilled = true,
  ): Rows => ({
    async [`collection ${title}`]() {
      const table = await create(title.replaceAll(/\W+/g, '_'));
      if (isFilled) await table.putMany(entries);
      return workOf(table, async (id) => (await table.findOne(userOf(id).email))?.visits);
    },
  });
  const find = (limit: number): Rows =>
    row(`find of ${limit}, by 8`, (table) => ({
      callers: 8,
      call: async () => must((await table.find(0, limit)).length === limit),
    }));
  return {
    ...row(
      'put',
      (table, visitsOf) => ({
        call: (n) => table.put(n, userOf(n)),
        check: async () => must((await visitsOf(0)) === 0),
      }),
      false,
    ),
    ...row('update', (table, visitsOf) => ({
      call: (n) => table.update(n % count),
      check: async () => must(Number(await visitsOf(0)) > 0),
    })),
    ...row(`findOne, by ${CALLERS}`, (_, visitsOf) => ({
      callers: CALLERS,
      call: async (n) => must((await visitsOf((n * 7_919) % count)) === 0),
    })),
    ...find(scaled(place, 20, 1_000)),
    ...find(scaled(place, 1_000, 1_000)),
    ...row(`scan of ${inCity}`, (table) => ({ call: async () => must((await table.scan(0)) === inCity) })),
    ...row(
      `putMany of ${count}`,
      (table) => ({
        prepare: table.clear,
        call: () => table.putMany(entries),
        check: async () => must((await table.clear()) === count),
      }),
      false,
    ),
    ...row(`migrate of ${count}`, (table, visitsOf) => ({
      call: (n) => table.migrate().then(async () => must((await visitsOf(count - 1)) === n + 1)),
    })),
    ...row(
      `clear of ${count}`,
      (table) => ({
        prepare: () => table.putMany(entries),
        call: async () => must((await table.clear()) === count),
      }),
      false,
    ),
  };
}

export async function collectionRows(place: Place): Promise<Rows> {
  const { collection }: typeof import('kvorum/collections') = await import(bundleUrl(place, 'collections'));
  const store = await storeOf(place);
  const visited = (user: User | undefined): User => ({ ...user!, visits: user!.visits + 1 });
  return tableRows(place, async (name) => {
    const users = collection<User>(store, name, { indexes: { email: { unique: true }, city: {} } });
    await users.ready();
    return {
      putMany: (entries) => users.putMany(entries),
      put: (id, user) => users.put(id, user),
      findOne: async (email) => (await users.findOne('email', email))?.value,
      find: async (city, limit) => (await users.find('city', city, { limit })).entries,
      scan: (city) => countOf(users.scan('city', city)),
      update: (id) => users.update(id, visited),
      migrate: () => users.migrate(visited),
      clear: async () => (await users.clear()).deleted,
    };
  });
}

/** One sqlite3 program, in which every script prints one line of JSON. Its time counts as a server's. */
export async function sqliteRows(place: Place): Promise<Rows> {
  const child = spawn(findBinary('sqlite3')!, ['-bail', join(place.directory, 'records.db')], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  place.pids.push(track(child).pid!);
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const sql = async (script: string, answer = 'changes()') => {
    child.stdin.write(`${script}; select ${answer};\n`);
    return JSON.parse((await lines.next()).value!);
  };
  await sql('.output /dev/null\npragma journal_mode = wal; pragma synchronous = full;\n.output\n');
  return tableRows(place, async (name) => {
    await sql(
      `create table "${name}" (id integer primary key, email text unique, city integer, value text); create index "${name} city" on "${name}" (city)`,
    );
    const rowOf = ({ id, value }: Entry) =>
      `(${id}, '${value.email}', ${value.city}, '${JSON.stringify(value)}')`;
    const putMany = (entries: Entry[]) => sql(`insert into "${name}" values ${entries.map(rowOf)}`);
    const visit = `update "${name}" set value = json_set(value, '$.visits', json_extract(value, '$.visits') + 1)`;
    const select = (where: string) =>
      sql(
        '',
        `'[' || ifnull(group_concat(value), '') || ']' from (select value from "${name}" where ${where})`,
      );
    return {
      putMany,
      put: (id, value) => putMany([{ id, value }]),
      findOne: async (email) => (await select(`email = '${email}'`))[0],
      find: (city, limit) => select(`city = ${city} order by id limit ${limit}`),
      scan: async (city) => (await select(`city = ${city}`)).length,
      update: (id) => sql(`${visit} where id = ${id}`),
      migrate: () => sql(visit),
      clear: () => sql(`delete from "${name}"`),
    };
  });
}

interface Jobs {
  add(text: string): Promise<unknown>;
  /** Claims a job, acknowledges it, and returns its payload. */
  take(): Promise<unknown>;
  bulk?: {
    addMany(texts: string[]): Promise<unknown[]>;
    clear(): Promise<unknown>;
    length(): Promise<number>;
  };
}

/** REQUIRES: the row that leaves jobs behind is the last. */
function jobRows(place: Place, { add, take, bulk }: Jobs): Rows {
  const rows: Rows = {};
  for (const text of [100, 200_000].map((size) => randomText(scaled(place, size, 1e6))))
    rows[`queue: enqueue, claim and ack of ${text.length} B, by 8`] = () => ({
      callers: 8,
      call: () => add(text).then(async () => must((await take()) === text)),
    });
  if (bulk === undefined) return rows;
  const texts = times(scaled(place, 1_000, 2_000), () => randomText(100));
  const addMany = async () => must((await bulk.addMany(texts)).length === texts.length);
  rows[`queue: clear of ${texts.length}`] = () => ({
    prepare: addMany,
    call: bulk.clear,
    check: async () => must((await bulk.length()) === 0),
  });
  rows[`queue: enqueueMany of ${texts.length}`] = () => ({ prepare: bulk.clear, call: addMany });
  return rows;
}

export async function queueRows(place: Place): Promise<Rows> {
  const { queue }: typeof import('kvorum/queue') = await import(bundleUrl(place, 'queue'));
  const jobs = queue<string>(await storeOf(place), 'jobs');
  return jobRows(place, {
    add: (text) => jobs.enqueue(text),
    take: () => jobs.claim({ waitMs: 30_000 }).then((job) => job?.ack().then(() => job.payload)),
    bulk: {
      addMany: (texts) => jobs.enqueueMany(texts.map((payload) => ({ payload }))),
      clear: () => jobs.clear(),
      length: async () => (await jobs.length()).ready,
    },
  });
}

export function restQueueRows(place: Place): Rows {
  const post = (path: string, body?: string) => http(place, 'POST', `/v1/queues/jobs/${path}`, body);
  return jobRows(place, {
    add: (text) => post('jobs', JSON.stringify(text)),
    async take() {
      const [{ id, fence, payload }] = JSON.parse(`${await post('claims?limit=1&wait=30s')}`).jobs;
      return post(`jobs/${id}/ack?fence=${fence}`).then(() => payload);
    },
  });
}

export async function bullRows(place: Place): Promise<Rows> {
  const { Queue, Worker } = await import('bullmq');
  const connection = { host: HOST, port: place.ports[0]! };
  const jobs = new Queue('jobs', { connection, defaultJobOptions: { removeOnComplete: true } });
  const worker = new Worker('jobs', null, { connection });
  return jobRows(place, {
    add: (text) => jobs.add('job', text),
    take: () =>
      worker
        .getNextJob('token', { block: false })
        .then((job) => job?.moveToCompleted('', 'token', false).then(() => job.data)),
    bulk: {
      addMany: (texts) => jobs.addBulk(texts.map((data) => ({ name: 'job', data }))),
      clear: () => jobs.drain(),
      length: () => jobs.count(),
    },
  });
}

/** @param limiterOf Returns a function that counts a call, and says whether it is allowed. */
function adapterRows(
  place: Place,
  cache: Keyv,
  sessions: SessionStore,
  limiterOf: (limit: number) => (key: string) => Promise<boolean>,
): Rows {
  const keys = scaled(place, 2_000);
  const keyOf = (n: number): string => `visitor-${n % keys}`;
  const after = (fill: Operation, call: Operation) => () =>
    loadCount(CALLERS, keys, fill).then(() => ({ callers: CALLERS, call }));
  const text = randomText(scaled(place, 100));
  const set = (n: number) => cache.set(keyOf(n), { text }, HOUR_MS).then(must);
  const cookie = () => ({ originalMaxAge: HOUR_MS, expires: new Date(Date.now() + HOUR_MS) });
  // One of the stores also returns a promise, of which `promisify` would warn at each call.
  type Done<T> = (error: unknown, result?: T) => void;
  const called = <T>(call: (done: Done<T>) => unknown): Promise<T | undefined> =>
    new Promise((resolve, reject) => call((error, result) => (error ? reject(error) : resolve(result))));
  const load = (id: string) => called<SessionData | null>((done) => sessions.get(id, done));
  const save = (id: string, session: SessionData) => called((done) => sessions.set(id, session, done));
  const touch = (id: string, session: SessionData) =>
    called((done) => sessions.touch!(id, session, done as () => void));
  const [allowing, refusing] = [limiterOf(1e9), limiterOf(1)];
  return {
    [`keyv set, by ${CALLERS}`]: after(set, set),
    [`keyv get, by ${CALLERS}`]: after(set, async (n) => must((await cache.get(keyOf(n))).text === text)),
    [`session get and touch, by ${CALLERS}`]: after(
      (n) => save(keyOf(n), { cookie: cookie(), name: text } as SessionData),
      async (n) => {
        const found = (await load(keyOf(n)))!;
        found.cookie.expires = cookie().expires;
        await touch(keyOf(n), found);
      },
    ),
    [`limiter allows, by ${CALLERS}`]: () => ({
      callers: CALLERS,
      call: (n) => allowing(keyOf(n)).then(must),
    }),
    // A refused client calls again and again, so few are refused. Both limiters remember that in memory.
    [`limiter refuses, by ${CALLERS}`]: after(
      (n) => refusing(keyOf(n % 100)),
      async (n) => must(!(await refusing(keyOf(n % 100)))),
    ),
  };
}

export async function kvorumAdapterRows(place: Place): Promise<Rows> {
  const [{ Keyv }, store] = [await import('keyv'), await storeOf(place)];
  const { KvorumKeyv }: typeof import('kvorum/keyv') = await import(bundleUrl(place, 'keyv'));
  const { KvorumSessionStore }: typeof import('kvorum/session') = await import(bundleUrl(place, 'session'));
  const { rateLimit }: typeof import('kvorum/limiter') = await import(bundleUrl(place, 'limiter'));
  const cache = new Keyv(new KvorumKeyv(store));
  return adapterRows(
    place,
    cache,
    new KvorumSessionStore(store),
    (limit) => async (key) => (await rateLimit(store, [limit, key], { limit, windowMs: HOUR_MS })).allowed,
  );
}

export async function redisAdapterRows(place: Place): Promise<Rows> {
  const [{ Keyv }, { default: KeyvRedis }, { RedisStore }, { RateLimiterRedis }, { createClient }] =
    await Promise.all([
      import('keyv'),
      import('@keyv/redis'),
      import('connect-redis'),
      import('rate-limiter-flexible'),
      import('redis'),
    ]);
  const socket = { host: HOST, port: place.ports[0]! };
  const client = await createClient({ socket, RESP: 2, commandOptions: { timeout: 0 } }).connect();
  const cache = new Keyv(new KeyvRedis({ socket }, { throwOnErrors: true }));
  return adapterRows(place, cache, new RedisStore({ client }), (points) => {
    const rules = {
      keyPrefix: `${points}`,
      points,
      duration: HOUR_MS / 1_000,
      inMemoryBlockOnConsumed: points,
    };
    const limiter = new RateLimiterRedis({ storeClient: client, useRedisPackage: true, ...rules });
    return (key) =>
      limiter.consume(key).then(
        () => true,
        (refusal) => refusal instanceof Error && Promise.reject(refusal),
      );
  });
}

export async function levelRows(place: Place, isKvorum: boolean): Promise<Rows> {
  const db: ClassicLevel = isKvorum
    ? new (await import(bundleUrl(place, 'level'))).KvorumLevel(await storeOf(place))
    : new (await import('classic-level')).ClassicLevel(place.directory);
  const [limit, value] = [scaled(place, 100), randomText(100)];
  await db.batch(
    times(scaled(place, 5_000, 9_000) + limit, (n) => ({ type: 'put' as const, key: `${1e7 + n}`, value })),
  );
  const from = (n: number) =>
    db.iterator({
      gte: `${1e7 + ((n * 7_919) % scaled(place, 5_000, 9_000))}`,
      limit,
      highWaterMarkBytes: 1 << 20,
    });
  return {
    [`level all of ${limit}`]: () => ({ call: async (n) => must((await from(n).all()).length === limit) }),
    [`level for await of ${limit}`]: () => ({ call: async (n) => must((await countOf(from(n))) === limit) }),
  };
}
