/** Tests workers beside a test's fake timers, and beside many others. */
// alone: it replaces the timers
import { mock } from 'node:test';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { open } from '../../../src/index.ts';
import { queue } from '../../../src/layers/queue.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { intercept, quiet } from './queue_lab.ts';

test('warns of no leak when many workers repeat their calls', async () => {
  await using store = await open({ memory: true });
  const warnings: string[] = [];
  const note = ({ name }: Error) => warnings.push(name);
  process.on('warning', note);
  let calls = 0;
  const restore = intercept(store, () => {
    calls++;
    throw new KvError('UNAVAILABLE', 'injected', { maybeApplied: true });
  });
  const workers = Array.from({ length: 30 }, () => queue(store, 'jobs').work(() => undefined, quiet));
  await until(() => calls > 90);
  restore();
  await Promise.all(workers.map((worker) => worker.close()));
  process.off('warning', note);
  assert.equal(
    warnings.filter((name) => name.includes('Listeners')),
    [],
  );
});

test('runs a job and closes under fake timers', async () => {
  let outcome = 'waiting';
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise((resolve) => (timer = setTimeout(resolve, 20_000)));
  mock.timers.enable({ apis: ['setTimeout', 'setInterval', 'setImmediate', 'Date'], now: Date.now() });
  const run = async (): Promise<void> => {
    await using store = await open({ memory: true });
    const jobs = queue(store, 'jobs');
    await jobs.enqueue(1);
    let worker: ReturnType<typeof jobs.work> | undefined;
    await new Promise((resolve) => (worker = jobs.work(resolve)));
    await worker!.close();
    outcome = `${await store.count()} keys`;
  };
  await Promise.race([run(), late]).finally(() => mock.timers.reset());
  clearTimeout(timer);
  assert.is(outcome, '0 keys');
});

test.run();
