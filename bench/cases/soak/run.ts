/**
 * Runs three nodes and an embedded store under an application's load for `--seconds`, and reports whether
 * each process's memory, disk, open files and processor time level off. It needs Linux's /proc.
 */
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { connect } from 'kvorum';
import { connectAdmin } from '../../../src/client/cluster/admin.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { median } from '../../harness/latency.ts';
import { cpuTimeMs, directoryBytes, forkChild, residentMb, TICK_MS } from '../../harness/processes.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { drawOverTime } from '../../harness/time_chart.ts';
import { startKvorum } from '../../peers/kvorum_cluster.ts';
import { REQUESTS_PER_SECOND, serveRequests } from './application.ts';

const EMBEDDED = fileURLToPath(new URL('./embedded_process.js', import.meta.url));
const CHART = fileURLToPath(new URL('../../../bench_soak.svg', import.meta.url));
const SAMPLES = 120;

interface Observed {
  readonly name: string;
  readonly pid: number;
  readonly path: string;
  cpuMs: number;
}

/** Each takes a process, and the requests since its last sample. */
const MEASURES: Record<string, (one: Observed, requests: number) => number> = {
  'memory, MiB': ({ pid }) => residentMb([pid]) ?? Number.NaN,
  'disk, MB': ({ path }) => directoryBytes(path) / 1e6,
  'open files': ({ pid }) => readdirSync(`/proc/${pid}/fd`).length,
  'processor time of a request, ms'(one, requests) {
    const before = one.cpuMs;
    one.cpuMs = cpuTimeMs(one.pid);
    return (one.cpuMs - before) / requests;
  },
};

/**
 * Returns a function that gives the share of the machine, in percent, that other work took since its last
 * call.
 */
function otherLoad(pids: readonly number[]): () => number {
  const read = (): { other: number; all: number } => {
    const ticks = readFileSync('/proc/stat', 'utf8').split(/ +/, 9).slice(1).map(Number);
    const all = ticks.reduce((sum, one) => sum + one);
    const ours = pids.reduce((sum, pid) => sum + cpuTimeMs(pid) / TICK_MS, 0);
    const [, , , idle, waiting] = ticks;
    return { other: all - idle! - waiting! - ours, all };
  };
  let last = read();
  return () => {
    const before = last;
    last = read();
    return Math.max(0, (100 * (last.other - before.other)) / (last.all - before.all));
  };
}

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const { directory, seconds } = options;
  const cluster = await startKvorum(options);
  const path = join(directory, 'embedded');
  const child = forkChild(EMBEDDED, [path]);
  const ended = once(child, 'exit');
  const leaderId = async (): Promise<number | undefined> => {
    const admin = connectAdmin({ endpoints: cluster.options.endpoints, ports: realPorts() });
    const nodes = await admin.clusterStatus({ timeoutMs: 2_000 }).finally(() => admin.close());
    return nodes.find(({ role }) => role === 'leader')?.id;
  };
  const leader = await leaderId();
  const observed: Observed[] = [
    ...cluster.pids.map((pid, at) => ({
      name: `${at + 1 === leader ? 'leader' : 'follower'} ${at + 1}`,
      pid,
      path: cluster.paths[at]!,
      cpuMs: cpuTimeMs(pid),
    })),
    { name: 'embedded', pid: child.pid!, path, cpuMs: 0 },
  ];
  const panels = Object.entries(MEASURES).map(([title, measure]) => ({
    title,
    measure,
    lines: new Map(observed.map(({ name }): [string, number[]] => [name, []])),
  }));
  const sampleOthers = otherLoad([process.pid, ...observed.map(({ pid }) => pid)]);
  const others: number[] = [];
  const drawn = [...panels, { title: 'other load, % of the machine', lines: new Map([['machine', others]]) }];
  const sampleSeconds = Math.ceil(seconds / SAMPLES);
  let second = 0;
  try {
    await serveRequests(
      cluster.store,
      () => second > seconds,
      async () => {
        if (second > 0 && second % sampleSeconds === 0) {
          for (const { measure, lines } of panels)
            for (const one of observed)
              lines.get(one.name)!.push(measure(one, sampleSeconds * REQUESTS_PER_SECOND));
          others.push(sampleOthers());
          writeFileSync(CHART, drawOverTime(drawn, second));
        }
        second++;
        // A script that connects for one call.
        await using short = await connect(cluster.options);
        await short.get('views/0');
      },
    );
    if ((await leaderId()) !== leader) options.log('the leader has changed');
  } finally {
    if (child.connected) child.disconnect();
    await cluster.stop();
  }
  const [status] = await ended;
  if (status !== 0) throw new Error(`the embedded application ended with ${status}`);
  for (const { title, lines } of drawn)
    for (const [name, values] of lines) {
      const quarter = (n: number): string =>
        median(values.slice((n * values.length) / 4, ((n + 1) * values.length) / 4)).toPrecision(3);
      emit({
        peer: name,
        case: title,
        note: `medians of the quarters: ${[0, 1, 2, 3].map(quarter).join(', ')}`,
      });
    }
  options.log(`the chart is in ${CHART}`);
}
