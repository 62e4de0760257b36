/**
 * A leader that resumes after a five-second pause (a suspended VM, a long GC) must neither serve stale reads
 * nor lose writes. node/write_pause.test.ts bounds the writer's pause, in virtual time.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { connect, type Store } from '../../../src/index.ts';
import {
  killAll,
  killOnExit,
  localBasePort,
  signal,
  startLocal,
  statusOf,
  temporaryDirectory,
} from '../../support/processes.ts';
import { contents, RecordedWriter } from '../../support/recorded_writer.ts';
import { test } from '../../support/suite.ts';
import { eventually, sleep } from '../../support/waiting.ts';

const PAUSE_MS = 5_000;
const MARKS = 50;

test('a leader paused for 5 s serves no stale linearizable read and loses no acknowledged write', async () => {
  const cluster = await startLocal(3, temporaryDirectory(), await localBasePort(3));
  const leader = (await statusOf(cluster.endpoints)).find(({ role }) => role === 'leader')!;
  killOnExit(leader.pid);
  const writer = await RecordedWriter.start(cluster.endpoints);
  const mark = await connect({ endpoints: cluster.endpoints.filter((e) => e !== leader.endpoints[0]) });
  // This client connects only to the leader and has reads in flight during the pause.
  const reader = await connect({ endpoints: [leader.endpoints[0]!], timeoutMs: 20_000 });
  await mark.put('mark', '0');
  await eventually('writes', () => (writer.acknowledged > 300 ? true : undefined));

  writer.takeLongestPauseMs();
  signal(leader.pid, 'SIGSTOP');
  const pause = sleep(PAUSE_MS);
  const earlyReads = Array.from({ length: 20 }, () => read(reader));
  // The others elect a leader, and the writer moves to it, before the old one resumes.
  await writer.progress(300);
  const pauseMs = writer.takeLongestPauseMs();
  let floor = 0;
  while (floor < MARKS) {
    try {
      await mark.put('mark', String(floor + 1));
      floor++;
    } catch (error) {
      if (!(error instanceof KvError && error.retryable)) throw error;
    }
  }
  await writer.throttledDuring(pause);
  signal(leader.pid, 'SIGCONT');
  const lateReads = Array.from({ length: 50 }, () => read(reader));
  // Reads that started after the mark was acknowledged must see it. Earlier reads may return any value up to
  // it.
  for (const value of await Promise.all(lateReads)) {
    if (value !== undefined) assert.ok(value >= floor, `read ${value} after ${floor} was acknowledged`);
  }
  for (const value of await Promise.all(earlyReads)) {
    if (value !== undefined) assert.ok(value >= 0 && value <= floor);
  }
  await eventually('the sleeper to follow the new leader', async () => {
    const own = (await statusOf(cluster.endpoints)).find(({ id }) => id === leader.id);
    return own !== undefined && own.term > leader.term ? own : undefined;
  });
  assert.ok(((await eventually('a read', () => read(reader))) ?? 0) >= floor);
  await writer.stop();
  await writer.verify();
  await eventually('all nodes to hold the same', async () => {
    const [one, two, three] = await Promise.all(cluster.endpoints.map((endpoint) => contents(endpoint)));
    const same = JSON.stringify(one) === JSON.stringify(two) && JSON.stringify(one) === JSON.stringify(three);
    return same ? true : undefined;
  });
  console.log(`pause of the writer: ${Math.round(pauseMs)} ms; acknowledged: ${writer.acknowledged}`);
  await Promise.all([writer.close(), mark.close(), reader.close()]);
  await cluster.command.stop();
});

/**
 * Performs a linearizable read. Returns undefined on a retryable error, which does not count as a stale read.
 */
async function read(store: Store): Promise<number | undefined> {
  try {
    return Number(new TextDecoder().decode(await store.get('mark')));
  } catch (error) {
    if (error instanceof KvError && error.retryable) return undefined;
    throw error;
  }
}

test.after(killAll);

test.run();
