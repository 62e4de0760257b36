/** Calls that cannot do what was meant are refused, and those that resemble them work. */
import * as assert from 'uvu/assert';
import { open } from '../../src/index.ts';
import { KvorumSessionStore } from '../../src/layers/adapters/session.ts';
import { kvorumDriver } from '../../src/layers/adapters/unstorage.ts';
import { collection } from '../../src/layers/collections.ts';
import { rateLimit } from '../../src/layers/limiter.ts';
import { queue } from '../../src/layers/queue.ts';
import { failureOf, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';
import { claimed } from './queue/queue_lab.ts';

const DAY_MS = 86_400_000;
const refuses = async (work: () => unknown, text: RegExp) =>
  assert.match((await rejects(work, 'INVALID_ARGUMENT')).message, text, String(work));

test('takes jsonCodec from another copy of its module, as each CommonJS entry point has one', async () => {
  const copy = await import(new URL('../../src/client/codecs.js?copy', import.meta.url).href);
  await using store = await open({ memory: true });
  await queue(store, 'copy', { codec: copy.jsonCodec() }).enqueue(1);
  assert.is((await claimed(queue(store.withCodec(copy.jsonCodec()), 'copy'))).payload, 1);
});

test('refuses a timestamp in place of a duration, but not a long duration', async () => {
  await using store = await open({ memory: true, strict: true });
  const [jobs, records] = [queue(store, 'q'), collection(store, 'c')];
  await jobs.enqueue(1);
  const job = await claimed(jobs);
  const calls: ((ms: number) => unknown)[] = [
    (ttlMs) => store.put('k', '1', { ttlMs }),
    (ttlMs) => store.touch('k', { ttlMs }),
    (ttlMs) => store.increment('k', { ttlMs }),
    (ttlMs) => store.update('k', () => '1', { ttlMs }),
    (ttlMs) => store.batch([{ type: 'put', key: 'k', value: '', ttlMs }]),
    (ttlMs) => store.txn({ then: [{ type: 'touch', key: 'k', ttlMs }] }),
    (ttlMs) => store.transaction((tx) => tx.put('k', '', { ttlMs })),
    (ttlMs) => store.leases.grant({ ttlMs }),
    (ttlMs) => store.lock(`lock${ttlMs}`, { ttlMs }),
    (ttlMs) => records.put(1, {}, { ttlMs }),
    (ttlMs) => new KvorumSessionStore(store, { ttlMs }),
    (delayMs) => jobs.enqueue(1, { delayMs }),
    (delayMs) => jobs.enqueueMany([{ payload: 1, delayMs }]),
    (rememberMs) => jobs.enqueue(1, { id: 'a', rememberMs }),
    (everyMs) => jobs.schedule('s', 1, { everyMs }),
    (windowMs) => rateLimit(store, 'k', { limit: 1, windowMs }),
    (ms) => job.extend(ms),
    (ms) => kvorumDriver(store).setItem('k', '', { ttl: ms / 1_000 }),
  ];
  const long = [100 * 365, 100 * 365.25, 60 * 365, 21].map((days) => days * DAY_MS);
  for (const call of calls) {
    for (const ms of [...long, 2e12, (2 ** 31 - 1) * 1_000]) await call(ms);
    await refuses(() => call(Date.parse('2027-03-01')), /looks like the timestamp 2027-03-01/);
  }
});

type By = (user: { mail: string }) => string | string[] | undefined;
const byMail: By = ({ mail }) => mail;
const usersOf = (store: Parameters<typeof queue>[0], name: string, by: By, unique = false) =>
  collection<{ mail: string }>(store, name, { indexes: { mail: { by, unique } } });

test('fails ready when the function of an index has changed', async () => {
  await using store = await open({ memory: true });
  const changes: By[] = [({ mail }) => mail.toLowerCase(), ({ mail }) => [mail, `${mail}!`]];
  for (const unique of [false, true])
    for (const [at, by] of changes.entries()) {
      const name = `users${at}${unique}`;
      await usersOf(store, name, byMail, unique).put(1, { mail: 'Ann' });
      await usersOf(store, name, byMail, unique).ready();
      await assert.match(
        (await failureOf(usersOf(store, name, by, unique).ready())).message,
        /index mail of users/,
      );
    }
});

test('finds no record that a narrower function leaves out', async () => {
  await using store = await open({ memory: true });
  await usersOf(store, 'users', byMail).put(1, { mail: 'Ann' });
  const users = usersOf(store, 'users', () => undefined);
  await users.ready();
  assert.equal([await users.findOne('mail', 'Ann'), await users.count('mail', 'Ann')], [undefined, 0]);
});

test('samples few records, and raises no alarm beside writers with and without the function', async () => {
  await using store = await open({ memory: true });
  let calls = 0;
  const users = usersOf(store, 'busy', (user) => (++calls ? user.mail : ''));
  for (let id = 0; id < 400; id++) await users.put(id, { mail: `m${id}` });
  calls = 0;
  await users.ready();
  assert.ok(calls > 0 && calls < 150, `${calls} calls`);
  let isWriting = true;
  const writers = [users, collection(store, 'busy')].map(async (writer) => {
    for (let n = 0; isWriting; n++) {
      await (n % 5 === 0
        ? writer.delete(n % 7)
        : writer.put(n % 7, { mail: `a${n}` }, { ttlMs: n % 3 || undefined }));
      if (n % 4 === 0) await new Promise(setImmediate);
    }
  });
  for (let round = 0; round < 40; round++) await users.ready();
  isWriting = false;
  await Promise.all(writers);
});

test('names the cause when it refuses an invalid date, null, or an option of another object', async () => {
  await using store = await open({ memory: true });
  const jobs = queue(store, 'q');
  const refused: [() => unknown, string][] = [
    [() => jobs.enqueue(1, { runAt: new Date('soon') }), 'is an invalid Date'],
    [() => jobs.work(null as never), 'got null'],
    [
      () =>
        collection(store, 'c')
          .watch({ withState: true } as never)
          [Symbol.asyncIterator]()
          .next(),
      'has no option withState',
    ],
  ];
  for (const [call, text] of refused)
    assert.match(await Promise.resolve().then(call).then(String, String), text);
});

test('refuses a function whose return is not the end of its work', async () => {
  await using store = await open({ memory: true });
  const [jobs, records] = [queue(store, 'q'), collection(store, 'c')];
  await store.put('k', 'kept');
  const calls: ((work: never) => unknown)[] = [
    (work) => jobs.work(work).close(),
    (work) => store.transaction(work),
    (work) => store.update('k', work),
    (work) => store.transaction((tx) => tx.update('k', work)),
    (work) => records.update(1, work),
    (work) => store.transaction((tx) => records.in(tx).update(1, work)),
  ];
  const migrate = (work: never) => records.migrate(work);
  for (const call of calls)
    await refuses(() => call(((_: unknown, _done: unknown) => {}) as never), /callback/);
  await refuses(() => migrate(((_: unknown, _id: unknown, _done: unknown) => {}) as never), /callback/);
  for (const generator of [function* () {}, async function* () {}, function* () {}.bind(null)])
    for (const call of [...calls, migrate]) await refuses(() => call(generator as never), /generator/);
  assert.is(String(await store.get('k')), 'kept');
  await records.migrate((old, _id) => old);
});

test('fails a job when its handler returns a generator, which has not run', async () => {
  await using store = await open({ memory: true });
  const jobs = queue(store, 'q', { maxAttempts: 1 });
  await jobs.enqueue(1);
  async function* steps() {}
  const errors: unknown[] = [];
  const worker = jobs.work(async () => steps(), { onError: (error) => errors.push(error) });
  await eventually('the end of the job', async () => {
    const { ready, active } = await jobs.length();
    return ready + active === 0 || undefined;
  });
  await worker.close();
  assert.is((await jobs.length()).dead, 1);
  assert.match(String(errors), /generator/);
});

test('refuses a cron pattern that means other times in the dialect of its "?"', async () => {
  await using store = await open({ memory: true });
  const jobs = queue(store, 'q');
  for (const cron of ['0 12 * * ? *', ' 0  12 ? * 2 * ', '0/5 8 1 * ? 2030', '? 3 * * *', '? ? * * * *'])
    await refuses(() => jobs.schedule('s', 1, { cron }), /EventBridge.*year/);
  for (const cron of ['cron(0 12 * * ? *)', 'rate(1 day)'])
    await refuses(() => jobs.schedule('s', 1, { cron }), /only the fields.*everyMs/);
  for (const cron of [
    '0 0 12 ? * 2',
    '0 0 12 ? * 2-6 *',
    '0 0 12 ? * 6L',
    '0 0 12 ? * MON,6#3',
    '0 12 ? * 2',
  ])
    await refuses(() => jobs.schedule('s', 1, { cron }), /Quartz.*MON/);
  assert.equal(await jobs.schedules(), []);
  for (const cron of [
    '0 0 12 * * ?',
    '0 0 12 ? * MON#2',
    '0 0 12 ? * */2 *',
    '0 12 1 * ?',
    '0 12 * * 2',
    '@daily',
  ])
    await jobs.schedule('s', 1, { cron });
});

test.run();
