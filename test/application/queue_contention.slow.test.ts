/** Counts the writes that eight consumers, each with its own connection, need to claim their jobs. */
import * as assert from 'uvu/assert';
import { type Job, type Queue, queue } from '../../src/application/queue.ts';
import { internalsOf } from '../../src/client/internals.ts';
import { connect } from '../../src/connect.ts';
import { startTestServer } from '../api/conformance/one_server.ts';
import { test } from '../suite.ts';
import { until } from '../waiting.ts';

const CONSUMERS = 8;
const MAX_CLAIMS_PER_JOB = 1.2;

/** Starts a consumer, and returns the function that stops it. */
type Consume = (jobs: Queue<number>, run: (job: Job<number>) => void) => () => Promise<unknown>;

const byWork: Consume = (jobs, run) => {
  const worker = jobs.work(run);
  return () => worker.close();
};
/** Acknowledges nothing, so that every write is a claim. */
const byClaim: Consume = (jobs, run) => {
  const stop = new AbortController();
  const loop = (async () => {
    for (;;) run((await jobs.claim({ waitMs: Number.POSITIVE_INFINITY, signal: stop.signal }))!);
  })().catch((error) => assert.is(error.code, 'CANCELLED'));
  return () => {
    stop.abort();
    return loop;
  };
};

async function checkWrites(consume: Consume, count: number, arrival: 'backlog' | 'singly'): Promise<void> {
  const server = await startTestServer();
  const stores = await Promise.all(
    Array.from({ length: CONSUMERS }, () => connect({ endpoints: [server.tcp] })),
  );
  try {
    const producer = queue<number>(server.embedded(), 'jobs');
    const payloads = Array.from({ length: count }, (_, n) => n);
    if (arrival === 'backlog') await Promise.all(payloads.map((n) => producer.enqueue(n)));
    let writes = 0;
    const done: number[] = [];
    const stops = stores.map((store) => {
      const { core } = internalsOf(store);
      const write = core.write.bind(core);
      core.write = (...args) => {
        writes++;
        return write(...args);
      };
      return consume(queue(store, 'jobs', { visibilityMs: 600_000 }), ({ payload }) => done.push(payload));
    });
    for (const n of arrival === 'singly' ? payloads : []) {
      await producer.enqueue(n);
      await until(() => done.length > n);
    }
    await until(() => done.length >= count, 'all jobs ran', 60_000);
    await Promise.all(stops.map((stop) => stop()));
    assert.equal(
      done.toSorted((a, b) => a - b),
      payloads,
    );
    assert.ok(writes >= count && writes <= MAX_CLAIMS_PER_JOB * count, `${writes} writes for ${count} jobs`);
  } finally {
    await Promise.all(stores.map((store) => store.close()));
    await server.stop();
  }
}

test('needs at most 1.2 writes a job, acks included, when 8 workers share a backlog', () =>
  checkWrites(byWork, 1_000, 'backlog'));

test('needs at most 1.2 claims a job when 8 clients claim from a backlog', () =>
  checkWrites(byClaim, 1_000, 'backlog'));

test('needs at most 1.2 claims a job when 8 idle clients wait for single jobs', () =>
  checkWrites(byClaim, 300, 'singly'));

test.run();
