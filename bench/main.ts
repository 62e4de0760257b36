/**
 * The entry point of `npm run bench`. See USAGE for the options.
 *
 * Prints a table, or JSON lines with `--json`, then whether each row is ahead of its peers or behind them
 * (bars.ts). Exits with 1 if a measurement fails. A slow row does not fail the run.
 */

import { cpus } from 'node:os';
import { parseArgs } from 'node:util';
import { messageOf } from '../src/foundation/errors.ts';
import { realPorts } from '../src/foundation/real_ports.ts';
import { probeRocksDb } from '../src/storage/rocksdb/rocksdb_probe.ts';
import { AGED_SECTIONS, AGED_SYSTEMS, run as aged } from './cases/aged/run.ts';
import { APPLICATION_SECTIONS, run as applications } from './cases/applications/run.ts';
import { BREADTH_SECTIONS, run as breadth } from './cases/breadth/run.ts';
import { run as cluster } from './cases/cluster.ts';
import { run as webConsole } from './cases/console.ts';
import { run as design } from './cases/design.ts';
import { designTable } from './cases/design_table.ts';
import { run as engine, SECTION_NAMES } from './cases/engine/run.ts';
import { run as failover } from './cases/failover.ts';
import { run as grpc } from './cases/grpc.ts';
import { LAYER_SYSTEMS } from './cases/layers/beside_redis/run.ts';
import { LAYER_SECTIONS, run as layers } from './cases/layers/run.ts';
import { run as leaderKills } from './cases/leader_kills.ts';
import { run as memory } from './cases/memory.ts';
import { MICRO_SECTIONS, run as micro } from './cases/micro/run.ts';
import { run as nats } from './cases/nats.ts';
import { run as operate } from './cases/operate.ts';
import { run as replicas } from './cases/replicas.ts';
import { run as scale } from './cases/scale.ts';
import { run as processes } from './cases/shared.ts';
import { run as small } from './cases/small.ts';
import { run as overwrites } from './cases/soak/overwrites.ts';
import { run as soak } from './cases/soak/run.ts';
import { STEADY_SECTIONS, STEADY_SYSTEMS, run as steady } from './cases/steady/run.ts';
import { BARS, evaluateBar, standings } from './harness/bars.ts';
import { compareWith } from './harness/compare.ts';
import { cleanUpAtExit, makeDirectory, removeDirectory } from './harness/processes.ts';
import type { BenchOptions, BenchResult, BenchRun } from './harness/result.ts';
import { EARLIER_RELEASE } from './harness/versions.ts';
import { SERVER_WARM_UP_SECONDS, WARM_UP_VARIABLE } from './harness/warm_up.ts';
import { TREE_VARIABLE } from './peers/engines/kvorum.ts';

const GROUPS: Readonly<Record<string, readonly BenchRun[]>> = {
  design: [design],
  micro: [micro],
  engine: [engine],
  embedded: [(emit, options) => engine(emit, { ...options, peers: 'lmdb', sections: ['small', 'fsync'] })],
  applications: [applications],
  layers: [layers],
  processes: [processes],
  cluster: [cluster],
  grpc: [grpc],
  scale: [scale],
  replicas: [replicas],
  nats: [nats],
  operate: [operate],
  failover: [failover, leaderKills],
  memory: [memory],
  small: [small],
  console: [webConsole],
  breadth: [breadth],
  steady: [steady],
  aged: [aged],
  soak: [soak],
  overwrites: [overwrites],
};

const SECTIONS = [
  ...SECTION_NAMES,
  ...APPLICATION_SECTIONS,
  ...LAYER_SECTIONS,
  ...STEADY_SECTIONS,
  ...AGED_SECTIONS,
  ...MICRO_SECTIONS,
  ...BREADTH_SECTIONS,
];
const SYSTEMS = [...new Set([...STEADY_SYSTEMS, ...AGED_SYSTEMS, ...LAYER_SYSTEMS])];

const USAGE = `usage: npm run bench -- [GROUP...] [OPTIONS]

Groups: micro, engine, applications, layers, processes, cluster, grpc, scale, replicas, nats, operate, failover, memory, small, console; all of these when none is named. \`design\` compares with etcd, Redis and LMDB, and prints the design's targets, in about three minutes. \`embedded\` is the quick part of \`engine\`, beside LMDB. \`soak\` and \`overwrites\` run only when named, for --seconds in all. \`breadth\`, \`steady\` and \`aged\` run only when named, and need an idle machine. \`breadth\` times the features through each interface beside a peer, and lists the weakest first.

  --json                   one JSON object a line
  --seconds N, --rounds N  of each round, and how many (3, 3; 12 rounds with --compare)
  --warm-up N              a server's shortest warm-up in seconds; 0 is one round (8, less for rounds under a second; 0 with --compare)
  --compare REV            this version and a git revision, in alternating rounds
  --etcd                   cluster, grpc, applications, failover: beside a three-node etcd, and cluster beside its floor
  --peers                  engine: beside LMDB, LevelDB, RocksDB, Badger, a Map and the floor; applications: beside LevelDB, too
  --only SECTION           engine, applications, layers, steady, aged, micro, breadth: single sections (may be repeated): SECTIONS
  --row TEXT               breadth, layers: the rows whose title contains this (may be repeated)
  --scale N                breadth: multiplies the sizes of the inputs (1)
  --keys N                 engine: keys of the small cases; applications, processes: records; console: records and jobs (100000)
  --large-keys N           engine, micro: keys of the large cases; applications: jobs, deleted keys and versions; layers: finished jobs; console: keys (1000000)
  --tree tables|rocksdb    engine: Kvorum's tree (tables)
  --chart                  engine, steady: draw the results into build/bench_GROUP.svg
  --progress               engine, breadth, layers: print every step on standard error
  --hold N                 steady: seconds for which a load is held, five times that in overwrite-large (60)
  --system NAME            steady, aged, layers: single systems (may be repeated): ${SYSTEMS.join(', ')}; breadth: kvorum leaves out the peers, and ${EARLIER_RELEASE} adds that release
  --loaded-keys N          steady: keys of overwrite-large (2000000); aged: keys (1500000)
  --checkout DIR           steady, aged, breadth, embedded, layers beside Redis: measure the build of another checkout as kvorum
  --rate N                 steady: calls a second of fixed-rate (2000)
  --kills N                failover: how often the leader is killed (50; at most 9 beside etcd)

Example: npm run bench -- cluster --etcd`;

const DEFAULT_GROUPS = Object.keys(GROUPS).filter(
  (group) => !['design', 'embedded', 'breadth', 'steady', 'aged', 'soak', 'overwrites'].includes(group),
);

function parsePositive(name: string, text: string): number {
  const value = Number(text);
  if (!(value > 0)) throw new Error(`--${name} is ${text}, allowed: a number above 0`);
  return value;
}

interface Arguments {
  groups: string[];
  help: boolean;
  json: boolean;
  compare: string | undefined;
  /** The options that a comparison passes on to each round. */
  roundArgs: string[];
  options: Omit<BenchOptions, 'directory' | 'log'>;
}

function parse(): Arguments {
  const { values, positionals, tokens } = parseArgs({
    tokens: true,
    allowPositionals: true,
    options: {
      help: { type: 'boolean', default: false },
      json: { type: 'boolean', default: false },
      etcd: { type: 'boolean', default: false },
      peers: { type: 'boolean', default: false },
      chart: { type: 'boolean', default: false },
      progress: { type: 'boolean', default: false },
      seconds: { type: 'string', default: '3' },
      rounds: { type: 'string' },
      'warm-up': { type: 'string' },
      keys: { type: 'string', default: '100000' },
      'large-keys': { type: 'string', default: '1000000' },
      kills: { type: 'string', default: '50' },
      hold: { type: 'string', default: '60' },
      rate: { type: 'string', default: '2000' },
      'loaded-keys': { type: 'string' },
      checkout: { type: 'string' },
      system: { type: 'string', multiple: true, default: [] },
      compare: { type: 'string' },
      tree: { type: 'string' },
      scale: { type: 'string', default: '1' },
      row: { type: 'string', multiple: true, default: [] },
      only: { type: 'string', multiple: true, default: [] },
    },
  });
  const unknown = positionals.find((group) => !Object.hasOwn(GROUPS, group));
  if (unknown !== undefined)
    throw new Error(`no group ${unknown}; there are ${Object.keys(GROUPS).join(', ')}`);
  const section = values.only.find((name) => !SECTIONS.includes(name));
  if (section !== undefined) throw new Error(`no section ${section}; there are ${SECTIONS.join(', ')}`);
  const system = values.system.find((name) => !SYSTEMS.includes(name));
  if (system !== undefined) throw new Error(`no system ${system}; there are ${SYSTEMS.join(', ')}`);
  if (values.tree !== undefined) process.env[TREE_VARIABLE] = values.tree;
  const seconds = parsePositive('seconds', values.seconds);
  const warmUp = values['warm-up'] ?? process.env[WARM_UP_VARIABLE];
  // A comparison starts new processes for every round, and an older revision warms up for one round.
  const usualWarmUp = values.compare === undefined ? SERVER_WARM_UP_SECONDS * Math.min(1, seconds) : 0;
  if (warmUp !== undefined && !(Number(warmUp) >= 0))
    throw new Error(`--warm-up is ${warmUp}, allowed: 0 or more`);
  process.env[WARM_UP_VARIABLE] = warmUp ?? String(usualWarmUp);
  return {
    groups: positionals.length > 0 ? positionals : DEFAULT_GROUPS,
    help: values.help,
    json: values.json,
    compare: values.compare,
    roundArgs: tokens.flatMap((token) => {
      if (token.kind !== 'option' || ['compare', 'warm-up'].includes(token.name)) return [];
      return token.value === undefined ? token.rawName : `${token.rawName}=${token.value}`;
    }),
    options: {
      etcd: values.etcd,
      peers: values.peers ? 'all' : 'none',
      chart: values.chart,
      progress: values.progress,
      sections: values.only,
      rowWords: values.row,
      scale: parsePositive('scale', values.scale),
      seconds,
      rounds: Math.ceil(parsePositive('rounds', values.rounds ?? (values.compare ? '12' : '3'))),
      holdSeconds: parsePositive('hold', values.hold),
      rate: parsePositive('rate', values.rate),
      checkout: values.checkout,
      loadedKeys:
        values['loaded-keys'] === undefined
          ? undefined
          : Math.ceil(parsePositive('loaded-keys', values['loaded-keys'])),
      systems: values.system,
      kills: Math.ceil(parsePositive('kills', values.kills)),
      keys: Math.ceil(parsePositive('keys', values.keys)),
      largeKeys: Math.ceil(parsePositive('large-keys', values['large-keys'])),
    },
  };
}

function formatNumber(value: number | undefined, digits: number): string {
  if (value === undefined || Number.isNaN(value)) return '-';
  return value.toLocaleString('en-US', { minimumFractionDigits: digits, maximumFractionDigits: digits });
}

function formatRow(cells: readonly string[]): string {
  const [peer, name, rate, p50, p95, p99, rss, note] = cells as [string, ...string[]];
  const numbers = [
    rate!.padStart(11),
    ...[p50!, p95!, p99!].map((cell) => cell.padStart(10)),
    rss!.padStart(8),
  ];
  return `${peer.padEnd(14)} ${name!.padEnd(34)} ${numbers.join(' ')}  ${note}`.trimEnd();
}

/** Formats a result's extra metric (CPU, bandwidth or bytes per key) for the note column. */
function formatExtraMetric({ mbPerSecond, bytesPerKey, cpuPercent, cpuMs }: BenchResult): string {
  if (cpuMs !== undefined && cpuMs < 1) return `${formatNumber(cpuMs * 1_000, 1)} us of processor time; `;
  if (cpuMs !== undefined) return `${formatNumber(cpuMs, 1)} ms of processor time; `;
  if (cpuPercent !== undefined) return `${formatNumber(cpuPercent, 0)} % of a core; `;
  if (mbPerSecond !== undefined) return `${formatNumber(mbPerSecond, 0)} MB/s; `;
  return bytesPerKey === undefined ? '' : `${formatNumber(bytesPerKey, 1)} B a key; `;
}

/** Formats the figures of a held load for the note column. */
function formatHeldLoad({ bytesPerByte, cpuMs, p999Us, longestWaitMs, diskRatio }: BenchResult): string {
  return [
    `${formatNumber(bytesPerByte, 2)} B written a byte`,
    `${formatNumber(cpuMs === undefined ? undefined : cpuMs * 1_000, 1)} us of processor time`,
    `p99.9 ${formatNumber(p999Us, 0)} us`,
    `longest wait ${formatNumber(longestWaitMs, 0)} ms`,
    ...(diskRatio === undefined ? [] : [`disk ${formatNumber(diskRatio, 2)}x the data and history`]),
    '',
  ].join('; ');
}

function resultRow(result: BenchResult): string {
  const latency = (value: number | undefined): string =>
    formatNumber(value, value !== undefined && value < 1_000 ? 1 : 0);
  return formatRow([
    result.peer,
    result.case,
    formatNumber(result.opsPerSecond, 0),
    ...[result.p50Us, result.p95Us, result.p99Us].map(latency),
    formatNumber(result.rssMb, 0),
    `${result.samples === undefined ? formatExtraMetric(result) : formatHeldLoad(result)}${result.note ?? ''}`,
  ]);
}

async function printComparison(
  revision: string,
  { groups, roundArgs, options, json }: Arguments,
): Promise<void> {
  const line = (name: string, ...cells: string[]): string =>
    name.padEnd(34) + cells.map((cell) => ` ${cell}`.padStart(18)).join('');
  try {
    const comparisons = await compareWith(revision, groups, roundArgs, options.rounds);
    if (!json)
      console.log(
        line('ops/s', revision, 'this version', 'ratio', '99 % interval', '', 'processor us', 'memory MiB'),
      );
    for (const comparison of comparisons) {
      const { before, now, ratio, low, high, verdict, cpuMs, rssMb } = comparison;
      const cells = [
        formatNumber(before, 0),
        formatNumber(now, 0),
        `${formatNumber(ratio, 2)}x`,
        `${formatNumber(low, 2)} to ${formatNumber(high, 2)}`,
        verdict,
        cpuMs?.map((ms) => formatNumber(ms * 1_000, 1)).join(' to ') ?? '-',
        rssMb?.map((mb) => formatNumber(mb, 0)).join(' to ') ?? '-',
      ];
      console.log(json ? JSON.stringify(comparison) : line(comparison.case, ...cells));
    }
  } catch (error) {
    console.error(`bench: ${messageOf(error)}`);
    process.exitCode = 1;
  }
}

async function main(): Promise<void> {
  let parsed: Arguments;
  try {
    parsed = parse();
    if (parsed.help) return console.log(USAGE.replace('SECTIONS', SECTIONS.join(', ')));
    // Without the binding, the store would fall back to its own tables.
    if (process.env[TREE_VARIABLE] === 'rocksdb') await probeRocksDb({ timers: realPorts().timers });
  } catch (error) {
    console.error(
      `bench: ${error instanceof Error ? error.message : String(error)}\n--help shows the options`,
    );
    process.exitCode = 2;
    return;
  }
  const { groups, json, compare, options: given } = parsed;
  if (compare !== undefined) return printComparison(compare, parsed);
  cleanUpAtExit();
  const results: BenchResult[] = [];
  // With --json, keep standard output pure JSON.
  const log = (line: string): void => (json ? console.error(line) : console.log(line));
  log(`Node ${process.version}, ${cpus().length} cores, ${cpus()[0]?.model ?? 'unknown processor'}`);
  const printDesign = !json && groups.join() === 'design' ? designTable(log) : undefined;
  // The group breadth prints a table of its own at its end.
  const printsRows = !json && groups.join() !== 'breadth';
  if (printsRows && printDesign === undefined)
    console.log(formatRow(['peer', 'case', 'ops/s', 'p50 us', 'p95 us', 'p99 us', 'RSS MiB', '']));
  const emit = (result: BenchResult): void => {
    results.push(result);
    if (printDesign !== undefined) printDesign(result);
    else if (json) console.log(JSON.stringify(result));
    else if (printsRows) console.log(resultRow(result));
  };
  for (const group of groups) {
    const directory = makeDirectory();
    const options: BenchOptions = { ...given, directory, log };
    try {
      for (const run of GROUPS[group]!) await run(emit, options);
    } catch (error) {
      process.exitCode = 1;
      log(`${group} FAILED: ${error instanceof Error ? error.stack : String(error)}`);
    } finally {
      removeDirectory(directory);
    }
  }
  if (printsRows && printDesign === undefined) for (const line of standings(results)) log(line);
  for (const line of BARS.flatMap((bar) => evaluateBar(bar, results) ?? [])) log(line);
}

await main();
