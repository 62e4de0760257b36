/** The process of one side. With one each, the processor time and memory of a client are its own. */
import { readdirSync, readFileSync } from 'node:fs';
import { LatencyHistogram } from '../../harness/latency.ts';
import { anonymousMb, cleanUpAtExit, cpuTimeMs, residentMb } from '../../harness/processes.ts';
import { programs } from './programs.ts';
import type { Place, Rows, Work } from './side.ts';
import { SUITES } from './suites.ts';

/** Returns each thread's processor time in milliseconds. A process's total has only ticks of 10 ms. */
function threadTimes(pids: readonly number[]): Map<string, number> {
  const found = new Map<string, number>();
  for (const pid of process.platform === 'linux' ? pids : [])
    for (const thread of readdirSync(`/proc/${pid}/task`))
      try {
        found.set(
          thread,
          Number.parseFloat(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'latin1')) / 1e6,
        );
      } catch {
        // The thread has just ended.
      }
  return found;
}

let place: Place;
let rows: Rows;
let work: Work;
let calls = 0;

const steps = {
  async open(suite: number, side: number, given: Place): Promise<string[]> {
    place = given;
    rows = await SUITES[suite]!.sides[side]!.open(place);
    return Object.keys(rows);
  },
  async setUp(title: string): Promise<void> {
    work = await rows[title]!();
    calls = 0;
  },
  /** Every caller makes at least one call. If the calls run programs, those are the client. */
  async round(seconds: number) {
    const latency = new LatencyHistogram();
    const endMs = performance.now() + seconds * 1_000;
    let [elapsedMs, serverMs, ownMs, programsMs, programMb] = [0, 0, 0, 0, 0];
    const repeat = async (_: unknown, caller: number): Promise<void> => {
      let nowMs = performance.now();
      do {
        const beforeMs = nowMs;
        await work.call(calls++, caller);
        nowMs = performance.now();
        latency.recordMs(nowMs - beforeMs);
      } while (work.prepare === undefined && nowMs < endMs);
    };
    do {
      await work.prepare?.(calls);
      programs.peakMb = undefined;
      const [threads, children] = [threadTimes(place.pids), cpuTimeMs(process.pid, 'children')];
      const [own, startMs] = [process.cpuUsage(), performance.now()];
      await Promise.all(Array.from({ length: work.callers ?? 1 }, repeat));
      elapsedMs += performance.now() - startMs;
      const { user, system } = process.cpuUsage(own);
      ownMs += (user + system) / 1_000;
      programsMs += cpuTimeMs(process.pid, 'children') - children;
      programMb = Math.max(programMb, programs.peakMb ?? 0);
      for (const [thread, ms] of threadTimes(place.pids)) serverMs += ms - (threads.get(thread) ?? 0);
    } while (performance.now() < endMs);
    const ranPrograms = programs.peakMb !== undefined;
    return {
      opsPerSecond: (1_000 * latency.count) / elapsedMs,
      p50Us: latency.percentileUs(0.5),
      p99Us: latency.percentileUs(0.99),
      serverCpuMs: serverMs / latency.count,
      cpuMs: (serverMs + (ranPrograms ? programsMs : ownMs)) / latency.count,
      rssMb: place.pids.length === 0 ? undefined : residentMb(place.pids),
      clientRssMb: ranPrograms ? programMb || undefined : anonymousMb(),
    };
  },
  check: async (): Promise<void> => void (await work.check?.()),
};
export type Steps = typeof steps;

cleanUpAtExit();
process.on('disconnect', () => process.exit());
process.on('message', ([step, ...args]: [keyof Steps, ...unknown[]]) =>
  Reflect.apply(steps[step], steps, args).then(
    (answer: unknown) => process.send!({ answer }),
    (error: unknown) => process.send!({ error: error instanceof Error ? error.stack : String(error) }),
  ),
);
