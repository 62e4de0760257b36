/** Tests that the groups of a queue and a log survive an export and its import, and every restore. */
import * as assert from 'uvu/assert';
import { prefixDifference, type RestoreMode, restorePrefix } from '../../src/backup/restore_prefix.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { open, type Store } from '../../src/index.ts';
import { log } from '../../src/layers/log.ts';
import { queue } from '../../src/layers/queue.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

reuseCommandProcess();
test.after(() => killAll());

const jobsOf = (store: Store) => queue<string>(store, 'jobs');
const eventsOf = (store: Store) => log<string>(store, 'events', { keepMs: Number.POSITIVE_INFINITY });
/** The order of the ids, in which payloads are copied, is the reverse of the group's. */
const IDS = ['z', 'y', 'x', 'w'];

/** Returns all that the command printed. */
async function run(status: number, ...args: string[]): Promise<string> {
  const ended = await kvorum(args);
  assert.is(ended.status, status, ended.stdout + ended.stderr);
  return ended.stdout + ended.stderr;
}

/** Returns the values that the consumer gets until it has caught up. */
async function consumed(store: Store): Promise<string[]> {
  const [values, errors]: [string[], unknown[]] = [[], []];
  const events = eventsOf(store);
  await using _ = events.consume('c', (entries) => values.push(...entries.map(({ value }) => value)), {
    onError: (error) => errors.push(error),
  });
  await until(async () => (await events.lag('c')) === 0, 'the consumer');
  assert.equal(errors, []);
  return values;
}

/** Runs the jobs, and checks that none starts beside another. */
async function drained(store: Store): Promise<string[]> {
  const [jobs, ids] = [jobsOf(store), [] as string[]];
  while ((await jobs.length()).ready > 0) {
    const job = (await jobs.claim({ waitMs: 30_000 }))!;
    assert.is(await jobs.claim(), undefined);
    ids.push(job.id);
    await job.ack();
  }
  return ids;
}

/**
 * Leaves the mark of a stopped job, one seated job, three in the line of which one is revived, and a consumer
 * that has read one entry of two.
 */
async function fill(store: Store): Promise<number> {
  for (let count = 0; count < 50; count++) await store.put('n', '');
  const jobs = jobsOf(store);
  const claim = async () => (await jobs.claim({ waitMs: 30_000 }))!;
  for (const id of ['stopped', ...IDS]) await jobs.enqueue(id, { id, group: 'acme' });
  await jobs.cancel((await claim()).id, { running: true });
  for (let count = 0; count < 2; count++) await (await claim()).fail('down', { retry: false });
  await jobs.retryAllDead();
  await (await claim()).postpone(0);
  await eventsOf(store).append('read');
  await consumed(store);
  await eventsOf(store).append('unread');
  return (await store.put('last', '')).revision;
}

async function assertContinues(store: Store): Promise<void> {
  assert.equal((await jobsOf(store).groups()).entries, [{ name: 'acme', seated: ['z'], waiting: 3 }]);
  await jobsOf(store).enqueue('', { id: 'new', group: 'acme' });
  await eventsOf(store).append('new');
  assert.equal(await drained(store), [...IDS, 'new']);
  assert.is(await eventsOf(store).lag('c'), 2);
  assert.equal(await consumed(store), ['unread', 'new']);
}

async function filledDirectory(): Promise<string> {
  const path = `${temporaryDirectory()}/from`;
  await using store = await open({ path });
  await fill(store);
  return path;
}

/** Compares first, as the command does. */
async function restore(store: Store, mode: RestoreMode, revision: number, from = store): Promise<void> {
  const options = { store, clock: realPorts().clock, prefix: '', mode, past: () => from.scan({ revision }) };
  await prefixDifference(options);
  await restorePrefix(options);
}

test('refuses an import into a store that is behind its keys, and takes it after the remedy', async () => {
  const [from, home] = [await filledDirectory(), temporaryDirectory()];
  const [to, copy, file] = [`${home}/to`, `${home}/copy`, `${home}/keys.jsonl`];
  for (const prefix of ['["queue"]', '["log","events","entry"]', '["log","events","consumer"]']) {
    const part = `${temporaryDirectory()}/part.jsonl`;
    await run(0, '--data', from, 'export', part, '--tuple', '--prefix', prefix);
    for (const flags of [['--dry-run'], []])
      assert.match(
        await run(1, '--data', to, 'import', part, ...flags),
        /holds revision \d+.*--bump-revision/,
      );
  }
  await run(0, '--data', from, 'export', file);
  await run(0, '--data', to, 'snapshot', 'save', `${home}/to.db`);
  await run(0, 'restore', `${home}/to.db`, '--data', copy, '--bump-revision', '200');
  await run(0, '--data', copy, 'import', file);
  {
    await using store = await open({ path: copy });
    await (await jobsOf(store).claim({ waitMs: 30_000 }))!.postpone(0);
  }
  await run(0, '--data', copy, 'import', file, '--overwrite');
  await using store = await open({ path: copy });
  await assertContinues(store);
});

test('continues a group and a log in a restored snapshot, also without a bump', async () => {
  const [from, home] = [await filledDirectory(), temporaryDirectory()];
  await run(0, '--data', from, 'snapshot', 'save', `${home}/all.db`);
  await run(0, 'restore', `${home}/all.db`, '--data', `${home}/to`, '--bump-revision', '0');
  await using store = await open({ path: `${home}/to` });
  await assertContinues(store);
});

test('continues a group and a log that a restore has replayed from an archive', async () => {
  const home = temporaryDirectory();
  const archive = `${home}/archive`;
  const options = { path: `${home}/from`, backup: { to: archive } };
  // The archive's snapshot must be older than the keys.
  await (await open(options)).close();
  const source = await open(options);
  const revision = await fill(source);
  await source.deleteRange({ prefix: '' });
  await source.close();
  const point = ['--from', archive, '--revision', `${revision}`];
  await run(0, 'restore', ...point, '--data', `${home}/to`, '--bump-revision', '0');
  await run(0, 'restore', ...point, '--data', `${home}/from`, '--into-cluster', '--prefix', '', '--yes');
  for (const name of ['to', 'from']) {
    await using store = await open({ path: `${home}/${name}` });
    await assertContinues(store);
  }
});

test('restores deleted groups and logs into the running store', async () => {
  await using store = await open({ memory: true });
  const revision = await fill(store);
  await store.deleteRange({ prefix: '' });
  await restore(store, 'missing', revision);
  await assertContinues(store);
});

for (const [mode, expected] of [
  ['missing', ['y', 'x', 'w', 'z']],
  ['replace', IDS],
  ['exact', IDS],
] as const)
  test(`doubles no job that has left its line since, in the mode ${mode}`, async () => {
    await using store = await open({ memory: true });
    const revision = await fill(store);
    await (await jobsOf(store).claim({ waitMs: 30_000 }))!.ack();
    await (await jobsOf(store).claim({ waitMs: 30_000 }))!.postpone(0);
    await restore(store, mode, revision);
    assert.equal(await drained(store), expected);
  });

test('refuses to restore from a store that is ahead', async () => {
  await using from = await open({ memory: true });
  await using store = await open({ memory: true });
  const error = await restore(store, 'missing', await fill(from), from).catch(String);
  assert.match(String(error), 'holds revision');
  assert.equal([await store.count({ prefix: ['queue'] }), await store.count({ prefix: ['log'] })], [0, 0]);
});

test('keeps a group in order when a worker waits at a paused queue during the restore', async () => {
  await using store = await open({ memory: true });
  const jobs = jobsOf(store);
  const ids = Array.from({ length: 80 }, (_, at) => String(999 - at));
  for (const id of ids) await jobs.enqueue(id, { id, group: 'acme' });
  const { revision } = await store.put('last', '');
  await jobs.clear();
  await jobs.pause();
  const ran: string[] = [];
  await using _ = jobs.work(({ id }) => void ran.push(id), { concurrency: 4 });
  await restore(store, 'missing', revision);
  await jobs.resume();
  await until(() => ran.length >= ids.length, 'the jobs');
  assert.equal(ran, ids);
});

test('leaves the lock of a running consumer alone', async () => {
  await using store = await open({ memory: true });
  const revision = await fill(store);
  const lock = () => store.getEntry(['log', 'events', 'lock', 'c']);
  await using _ = eventsOf(store).consume('c', () => undefined);
  await until(async () => (await eventsOf(store).lag('c')) === 0, 'the consumer');
  const held = await lock();
  await restore(store, 'exact', revision);
  assert.ok(held?.lease);
  assert.equal(await lock(), held);
});

test('frees the seat of a job that has lost its state when its notes are deleted', async () => {
  await using store = await open({ memory: true });
  await fill(store);
  await store.deleteRange({ prefix: ['queue', 'jobs', 'ready'] });
  assert.is(await jobsOf(store).claim(), undefined);
  assert.equal((await jobsOf(store).groups()).entries[0]?.seated, ['z']);
  assert.is(await jobsOf(store).get('z'), undefined);
  await store.delete(['queue', 'jobs', 'notes', 'z']);
  assert.equal(await drained(store), IDS.slice(1));
});

test.run();
