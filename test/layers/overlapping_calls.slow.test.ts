/**
 * Makes every pair of a layer's writes twice: awaiting each, and overlapping. Results and data must be equal.
 */
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { z } from 'zod';
import { internalsOf } from '../../src/client/internals.ts';
import { storedKeyOf } from '../../src/client/requests/key_range.ts';
import { propertyOf } from '../../src/foundation/is_object.ts';
import { KvorumRateLimitStore } from '../../src/layers/adapters/express_rate_limit.ts';
import { KvorumKeyv } from '../../src/layers/adapters/keyv.ts';
import { KvorumLevel } from '../../src/layers/adapters/level.ts';
import { KvorumSessionStore } from '../../src/layers/adapters/session.ts';
import { kvorumDriver } from '../../src/layers/adapters/unstorage.ts';
import { collectionKeyOf } from '../../src/layers/collections/keys.ts';
import { Loader } from '../../src/layers/collections/loader.ts';
import { type CollectionCalls, collection } from '../../src/layers/collections.ts';
import { rateLimit } from '../../src/layers/limiter.ts';
import { log } from '../../src/layers/log.ts';
import { type AddResult, queue } from '../../src/layers/queue.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';
import { everywhere, type JsonStore } from './write_order_lab.ts';

/** By the name of a method, and after a space that of a variant. */
type Writes = Record<string, (n: number) => unknown>;
interface Subject {
  readonly handle: object;
  readonly writes: Writes;
  /** These follow earlier writes, but later ones do not wait for them. */
  readonly lastOnly?: Writes;
  /** The methods that write nothing under an id of the caller. */
  readonly others: string;
  read(): Promise<unknown>;
}
type Layer = (store: JsonStore, use: (subject: Subject) => Promise<unknown>) => Promise<unknown>;

/** The two runs that are compared share a store. */
const withoutRevision = ({ id, outcome }: AddResult) => ({ id, outcome });
const HOUR_MS = 3_600_000;
const RECORD_READS = 'get getEntry getMany count scan list findOne find findRange';
const QUEUE_READS = 'length lagMs peek get list isPaused rules deadLetters schedules groups getDone wait';
const ignore = (): void => undefined;
const schema = z.object({ n: z.number() });
/** An earlier call takes longer to validate. */
const slowSchema = schema.refine(({ n }) => turns(n === 1 ? 3 : 0).then(() => true));
type Doc = z.infer<typeof schema>;

const recordWrites = (docs: () => CollectionCalls<Doc, Doc, 'n', object>): Writes => ({
  put: (n) => docs().put('a', { n }),
  'put ifAbsent': (n) => docs().put('a', { n }, { ifAbsent: true }),
  update: (n) => docs().update('a', (old) => old && { n: 10 * old.n + n }),
  'update async': (n) => docs().update('a', (old) => turns(2).then(() => ({ n: 10 * (old?.n ?? 0) + n }))),
  delete: () => docs().delete('a'),
  putMany: (n) => docs().putMany((n === 1 ? ['a', 'b'] : ['b', 'a']).map((id) => ({ id, value: { n } }))),
  deleteMany: () => docs().deleteMany(new Set(['b', 'a'])),
});

const records =
  (own: typeof schema, isFilled: boolean): Layer =>
  async (store, use) => {
    const docs = () => collection(store.withTextKeys(), 'docs', { schema: own, indexes: { n: {} } });
    const { core, limits } = internalsOf(store);
    const key = storedKeyOf(['collection', 'docs', 'record', 'a'], limits);
    if (isFilled) await docs().put('a', { n: 9 });
    return use({
      handle: docs(),
      writes: {
        ...recordWrites(docs),
        drop: () => docs().drop(),
        import: (n) =>
          new Loader(core).load([{ place: collectionKeyOf(key)!, key, value: Buffer.from(`{"n":${n}}`) }]),
      },
      lastOnly: {
        clear: () => docs().clear(),
        migrate: () => docs().migrate((old: Doc) => ({ n: old.n + 100 })),
        in: (n) => store.transaction((tx) => docs().in(tx).put('a', { n })),
      },
      others: `${RECORD_READS} ready indexes dropIndex check watch withIds`,
      read: () => docs().getMany(['a', 'b']),
    });
  };

async function jobsOf(store: JsonStore): Promise<unknown> {
  const jobs = queue(store, 'jobs');
  const job = await jobs.get('a');
  const schedules = (await jobs.schedules()).map(({ payload }) => payload);
  return [
    job?.state,
    job?.payload,
    schedules,
    await jobs.length(),
    await jobs.isPaused(),
    await jobs.rules(),
  ];
}

const jobs =
  (isDead: boolean): Layer =>
  async (store, use) => {
    const own = () => queue(store, 'jobs');
    if (isDead) {
      await own().enqueue(9, { id: 'a' });
      await (await own().claim())!.fail('failed', { retry: false });
    }
    return use({
      handle: own(),
      writes: {
        enqueue: (n) => own().enqueue(n, { id: 'a', replace: true, runAgain: true, delayMs: HOUR_MS }),
        'enqueue without id': (n) => own().enqueue(n).then(ignore),
        add: (n) => own().add(n, { id: 'a' }).then(withoutRevision),
        enqueueMany: (n) => own().enqueueMany(['b', 'a'].map((id) => ({ payload: n, id, replace: true }))),
        cancel: () => own().cancel('a'),
        runNow: () => own().runNow('a'),
        retryDead: () => own().retryDead('a'),
        deleteDead: () => own().deleteDead('a'),
        pause: () => own().pause(),
        resume: () => own().resume(),
        setRules: (n) => own().setRules({ maxAttempts: n }),
        schedule: (n) => own().schedule('s', n, { everyMs: 100_000 * HOUR_MS }),
        unschedule: () => own().unschedule('s'),
      },
      lastOnly: { clear: () => own().clear(), retryAllDead: () => own().retryAllDead() },
      others: `${QUEUE_READS} in claim work`,
      read: () => jobsOf(store),
    });
  };

const LAYERS: Record<string, Layer> = {
  'an empty collection': records(schema, false),
  'a collection with an asynchronous schema': records(slowSchema, true),
  'a collection in a transaction': (store, use) =>
    store.transaction((tx) => {
      const docs = () => collection(store, 'docs', { schema: slowSchema, indexes: { n: {} } }).in(tx);
      const read = () => docs().getMany(['a', 'b']);
      return use({ handle: docs(), writes: recordWrites(docs), others: RECORD_READS, read });
    }),
  'an empty queue': jobs(false),
  'a queue with a dead letter': jobs(true),
  async 'a queue in a transaction'(store, use) {
    const own = queue(store, 'jobs');
    await own.enqueue(9, { id: 'running' });
    const job = (await own.claim())!;
    const results = await store.transaction((tx) => {
      const handle = own.in(tx);
      const writes: Writes = {
        enqueue: (n) => handle.enqueue(n, { id: 'a' }),
        add: (n) => handle.add(n, { id: 'a', replace: true }).then(withoutRevision),
        cancel: () => handle.cancel('a'),
        ack: () => handle.ack(job),
      };
      return use({ handle, writes, others: '', read: async () => undefined });
    });
    return [results, await jobsOf(store)];
  },
  async 'a claimed job'(store, use) {
    const own = queue(store, 'jobs', { backoffMs: HOUR_MS });
    await own.enqueue(9, { id: 'a' });
    const job = (await own.claim())!;
    const writes: Writes = {
      ack: () => job.ack(),
      fail: () => job.fail('failed'),
      postpone: () => job.postpone(HOUR_MS),
      extend: () => job.extend(),
      progress: (n) => job.progress(n),
      add: (n) => own.add(n, { id: 'a', replace: true, runAgain: true }).then(withoutRevision),
      cancel: () => own.cancel('a'),
    };
    return use({ handle: job, writes, others: '', read: () => jobsOf(store) });
  },
  'a log'(store, use) {
    const own = () => log(store, 'events', { keepMs: HOUR_MS });
    const read = async () => [(await own().read()).map(({ value }) => value), await own().retention()];
    const writes: Writes = {
      append: (n) => own().append(n).then(ignore),
      setRetention: (n) => own().setRetention({ keepMs: HOUR_MS + n }),
      drop: () => own().drop(),
    };
    return use({ handle: own(), writes, others: 'in read follow consume lag retention', read });
  },
  'a store': (store, use) =>
    use({
      handle: store,
      writes: {
        put: (n) => store.put('a', n).then(ignore),
        'put ifAbsent': (n) => store.put('a', n, { ifAbsent: true }).then(ignore),
        update: (n) => store.update('a', (old) => 10 * Number(old ?? 0) + n),
        'update if present': (n) => store.update('a', (old) => old && 10 * Number(old) + n),
        increment: () => store.increment('a'),
        touch: () => store.touch('a', { ttlMs: HOUR_MS }),
        delete: async () => (await store.delete('a')).deleted,
        deleteRange: async () => (await store.deleteRange({ prefix: 'a' })).deleted,
        batch: (value) => store.batch([{ type: 'put', key: 'a', value }]).then(ignore),
        txn: (value) => store.txn({ then: [{ type: 'put', key: 'a', value }] }).then(ignore),
      },
      lastOnly: { transaction: (n) => store.transaction((tx) => tx.put('a', n)) },
      others:
        'get watch watchRevisions snapshot lock election withCodec withTextKeys withTupleKeys withPrefix ' +
        'close keyOf toPutResult decodeWhenRead putCommand',
      read: () => store.get('a'),
    }),
  'a rate limit'(store, use) {
    const spend = async (cost: number) =>
      (await rateLimit(store, 'a', { limit: 2, windowMs: HOUR_MS, cost })).count;
    return use({ handle: { rateLimit }, writes: { rateLimit: spend }, others: '', read: () => spend(1) });
  },
  Keyv(store, use) {
    const handle = new KvorumKeyv(store);
    const writes: Writes = {
      set: (n) => handle.set('a', `${n}`),
      delete: () => handle.delete('a'),
    };
    return use({
      handle,
      writes,
      lastOnly: { clear: () => handle.clear() },
      others: 'on get getMany iterator',
      read: () => handle.get('a'),
    });
  },
  async Level(store, use) {
    const db = new KvorumLevel(store);
    await db.put('a', '9');
    const writes: Writes = {
      _put: (n) => db.put('a', `${n}`),
      _del: () => db.del('a'),
      _batch: (n) => db.batch([{ type: 'put', key: 'a', value: `${n}` }]),
    };
    return use({
      handle: db,
      writes,
      lastOnly: { _clear: () => db.clear() },
      others: '_open _get _getMany _has _hasMany _iterator',
      read: () => db.get('a'),
    });
  },
  unstorage(store, use) {
    const handle = kvorumDriver(Promise.resolve(store));
    const writes: Writes = {
      setItem: (n) => handle.setItem('a', `${n}`),
      setItemRaw: (n) => handle.setItemRaw('a', Buffer.from(`${n}`)),
      removeItem: () => handle.removeItem('a'),
    };
    const others = 'hasItem getItem getItemRaw getMeta getKeys watch dispose';
    return use({
      handle,
      writes,
      lastOnly: { clear: () => handle.clear() },
      others,
      read: () => handle.getItem('a'),
    });
  },
  async 'a session store'(store, use) {
    const handle = new KvorumSessionStore(store);
    const session = (n: number) => ({ n, cookie: { originalMaxAge: n * HOUR_MS } });
    const writes: Writes = {
      set: (n) => promisify(handle.set).call(handle, 'a', session(n)),
      compareAndSet: (n) => promisify(handle.compareAndSet).call(handle, 'a', 'a', session(n)),
      touch: (n) => promisify(handle.touch).call(handle, 'a', session(n)),
      destroy: () => promisify(handle.destroy).call(handle, 'a'),
    };
    await writes['set']!(9);
    return use({
      handle,
      writes,
      lastOnly: { clear: () => promisify(handle.clear).call(handle) },
      others: 'get createSession all length',
      read: () => store.get(['session', 'a']),
    });
  },
  'express-rate-limit'(store, use) {
    const handle = new KvorumRateLimitStore(store, 'login');
    handle.init({ windowMs: HOUR_MS });
    const writes: Writes = {
      increment: async () => (await handle.increment('a')).totalHits,
      decrement: () => handle.decrement('a'),
      resetKey: () => handle.resetKey('a'),
    };
    return use({
      handle,
      writes,
      lastOnly: { resetAll: () => handle.resetAll() },
      others: 'init get',
      read: async () => (await handle.get('a'))?.totalHits,
    });
  },
};

function methodsOf(handle: object): string[] {
  return [handle, Object.getPrototypeOf(handle)]
    .filter((owner) => owner !== Object.prototype)
    .flatMap((owner) => Object.entries(Object.getOwnPropertyDescriptors(owner)))
    .flatMap(([name, { value }]) => (typeof value === 'function' && name !== 'constructor' ? name : []));
}

async function outcomeOf(call: () => unknown): Promise<unknown> {
  try {
    return await call();
  } catch (error) {
    const code = propertyOf(error, 'code');
    if (code === 'CONDITION_FAILED' || code === 'JOB_LOST' || code === 'ENOENT') return code;
    throw error;
  }
}

for (const [name, layer] of Object.entries(LAYERS))
  everywhere(`keeps the order of overlapping writes to ${name}`, async (store) => {
    let [firsts, lasts]: [string[], string[]] = [[], []];
    await layer(store.withPrefix(['names']), async ({ handle, writes, lastOnly, others }) => {
      [firsts, lasts] = [Object.keys(writes), Object.keys({ ...writes, ...lastOnly })];
      const known = [...lasts.map((one) => one.split(' ')[0]), ...others.split(' ')];
      const unknown = methodsOf(handle).filter((method) => !known.includes(method));
      assert.equal(unknown, [], 'add each new method to the writes or to the others');
    });
    const run = (calls: readonly string[], overlaps: boolean): Promise<unknown> =>
      layer(store.withPrefix([calls.join(), overlaps]), async ({ writes, lastOnly, read }) => {
        const outcomes: Promise<unknown>[] = [];
        for (const [at, call] of calls.entries()) {
          outcomes.push(outcomeOf(() => ({ ...writes, ...lastOnly })[call]!(at + 1)));
          if (!overlaps) await outcomes[at];
        }
        return [await Promise.all(outcomes), await read()];
      });
    const compare = async (...calls: string[]): Promise<void> => {
      const [actual, expected] = await Promise.all([run(calls, true), run(calls, false)]);
      assert.equal(actual, expected, calls.join(', '));
    };
    for (const first of firsts) await Promise.all(lasts.map((last) => compare(first, last)));
    await compare(...firsts, ...firsts.toReversed(), ...firsts);
  });

test.run();
