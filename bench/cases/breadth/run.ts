/**
 * Times the features through each interface beside a peer (suites.ts), and lists the weakest ratio first.
 *
 * - Each side has its own client process, so processor time and memory are given for servers and client
 *   apart. A section's rows share those processes, so a row's memory includes what earlier ones left; `--row`
 *   shows one alone.
 * - The two sides of a row share the seconds of a round. A call of over a second gets no warm-up.
 * - Every store syncs its writes, except NATS KV.
 * - SQLite is the `sqlite3` program, so each call of a collection's peer includes a round trip through a
 *   pipe.
 * - `--system 0.9.0` adds the last release to every row.
 * - `--scale` multiplies the sizes, up to the product's limits, for sizes that nobody has tuned to.
 */
import { once } from 'node:events';
import { mkdtempSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { findBinary } from '../../../test/support/binaries.ts';
import { forkChild, rejectOnExit, removeDirectory, stopChild } from '../../harness/processes.ts';
import type { BenchOptions, BenchResult, Emit } from '../../harness/result.ts';
import { EARLIER_RELEASE, programOf } from '../../harness/versions.ts';
import { serverWarmUpSeconds } from '../../harness/warm_up.ts';
import type { Steps } from './child.ts';
import { SERVERS, type Server } from './servers.ts';
import { SUITES, type Suite } from './suites.ts';

export const BREADTH_SECTIONS = [...new Set(SUITES.map(({ section }) => section))];
const CHILD = fileURLToPath(new URL('./child.js', import.meta.url));
/** The rows of a suite share their processes, so each needs only a part of a server's warm-up. */
const WARM_UP_SHARE = 1 / 16;
/** A warm-up whose calls take this long counts as the first round. */
const LONG_CALL_US = 1e6;

type Ask = <Step extends keyof Steps>(
  step: Step,
  ...args: Parameters<Steps[Step]>
) => ReturnType<Steps[Step]>;
type Running = { peer: string; isBaseline: boolean; titles: string[]; ask: Ask };
/** Kvorum's result, and the peer's if a peer has the feature. */
export type Pair = readonly [ours: BenchResult, theirs: BenchResult | undefined];

function startSide(cleanUps: (() => unknown)[]): Ask {
  const child = forkChild(CHILD, []);
  cleanUps.push(() => stopChild(child));
  const ended = rejectOnExit([child]);
  return (async (...message: unknown[]) => {
    child.send(message);
    const [{ answer, error }] = await Promise.race([once(child, 'message'), ended]);
    if (error !== undefined) throw new Error(error);
    return answer;
  }) as Ask;
}

/** Returns each side's round with the median rate. Two sides share the seconds of a round. */
async function measureRow(title: string, sides: readonly Running[], { rounds, seconds }: BenchOptions) {
  const measured: Awaited<ReturnType<Steps['round']>>[][] = [];
  for (const { ask } of sides) {
    await ask('setUp', title);
    const warmUp = await ask('round', serverWarmUpSeconds() * WARM_UP_SHARE);
    measured.push(warmUp.p50Us > LONG_CALL_US ? [warmUp] : []);
  }
  for (let round = 0; round < rounds; round++)
    for (const [i, { ask }] of sides.entries())
      if (measured[i]!.length === round) measured[i]!.push(await ask('round', seconds / 2));
  for (const { ask } of sides) await ask('check');
  return measured.map((all) => all.sort((a, b) => a.opsPerSecond - b.opsPerSecond)[(rounds - 1) >> 1]!);
}

/** Yields the results of each row, or its error. */
async function* measureSuite(suite: Suite, certs: string, given: BenchOptions) {
  const options = { ...given, directory: mkdtempSync(join(given.directory, 'suite-')) };
  const { directory, scale, systems, rowWords } = options;
  const cleanUps: (() => unknown)[] = [() => removeDirectory(directory)];
  const servers = new Map<string, Server | undefined>();
  const open = async (index: number, version = 'kvorum'): Promise<Running | undefined> => {
    const earlier = version === EARLIER_RELEASE && { peer: version, isBaseline: true };
    const { peer, server, needs, isBaseline = false } = { ...suite.sides[index]!, ...earlier };
    if (needs !== undefined && findBinary(needs) === undefined)
      return void options.log(`skipped: no ${needs}`);
    const program = await programOf(version, options.checkout);
    const serverName = `${version} ${server}`;
    if (server !== undefined && !servers.has(serverName)) {
      const started = await SERVERS[server]({ options, command: program.main, certs, cleanUps });
      servers.set(serverName, started);
    }
    const addresses = server === undefined ? { ports: [], pids: [] } : servers.get(serverName);
    if (addresses === undefined) return undefined;
    const ask = startSide(cleanUps);
    const own = mkdtempSync(join(directory, 'side-'));
    const place = {
      ports: addresses.ports,
      pids: [...addresses.pids],
      directory: own,
      bundles: dirname(program.index),
      certs,
      scale,
    };
    return { peer, isBaseline, ask, titles: await ask('open', SUITES.indexOf(suite), index, place) };
  };
  try {
    const ours = await open(0);
    const nameOf = (title: string): string => `${suite.via} ${title}`;
    const titles = ours?.titles.filter(
      (title) => rowWords.length === 0 || rowWords.some((word) => nameOf(title).includes(word)),
    );
    if (ours === undefined || !titles?.length) return;
    const others: (Running | undefined)[] = [];
    for (let i = 1; !systems.includes('kvorum') && i < suite.sides.length; i++) others.push(await open(i));
    if (systems.includes(EARLIER_RELEASE)) others.push(await open(0, EARLIER_RELEASE));
    for (const title of titles) {
      const able = others.flatMap((side) => (side?.titles.includes(title) ? side : []));
      const peer = able.filter(({ isBaseline }) => !isBaseline).slice(0, 1);
      const sides = [ours, ...peer, ...able.filter(({ isBaseline }) => isBaseline)];
      yield await measureRow(title, sides, options).then(
        (rounds) => ({
          hasPeer: peer.length > 0,
          results: rounds.map(
            (round, i): BenchResult => ({ peer: sides[i]!.peer, case: nameOf(title), ...round }),
          ),
        }),
        (error: Error) => `${nameOf(title)}: ${error.message}`,
      );
    }
  } finally {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  }
}

const figure = (value: number | undefined): string =>
  value === undefined || Number.isNaN(value) ? '-' : value.toFixed(value < 10 ? 1 : 0);

function cellsOf({
  opsPerSecond,
  cpuMs,
  serverCpuMs,
  rssMb,
  clientRssMb,
}: Partial<BenchResult> = {}): string[] {
  const cpuUs = [serverCpuMs!, cpuMs! - serverCpuMs!].map((ms) => figure(ms * 1_000));
  return [figure(opsPerSecond), cpuUs.join('+'), [rssMb, clientRssMb].map(figure).join('+')];
}

/** Returns the lines of the table. Rows without a peer come last. */
export function weakestFirst(pairs: readonly Pair[]): string[] {
  const ratioOf = ([ours, theirs]: Pair): number => ours.opsPerSecond! / (theirs?.opsPerSecond ?? 0);
  const rows = [...pairs]
    .sort((a, b) => ratioOf(a) - ratioOf(b))
    .map((pair) => {
      const [ours, theirs] = pair;
      return [
        theirs ? ratioOf(pair).toFixed(2) : '-',
        ours.case,
        ...cellsOf(ours),
        theirs?.peer ?? '-',
        ...cellsOf(theirs),
      ];
    });
  const figures = ['calls/s', 'processor us', 'MiB'];
  return aligned([['ratio', 'row', ...figures, 'beside', ...figures], ...rows], [1, 5]);
}

/** Returns the lines of a table with the time of one call by each side. In each row, Kvorum comes first. */
export function timesOfCalls(rows: readonly (readonly BenchResult[])[]): string[] {
  const ms = (value = Number.NaN): string => value.toFixed(value < 10 ? 2 : 0);
  const lines = rows.flatMap(([ours, ...others]) =>
    [ours!, ...others].map((side) => [
      side.case,
      side.peer,
      ms(1_000 / side.opsPerSecond!),
      ms(side.cpuMs),
      [side.rssMb, side.clientRssMb].map(figure).join('+'),
      side === ours ? '' : (ours!.opsPerSecond! / side.opsPerSecond!).toFixed(2),
    ]),
  );
  return aligned([['row', 'side', 'wall ms', 'processor ms', 'MiB', 'ratio'], ...lines], [0, 1]);
}

function aligned(table: readonly (readonly string[])[], textColumns: readonly number[]): string[] {
  const widths = table[0]!.map((_, at) => Math.max(...table.map((row) => row[at]!.length)));
  return table.map((row) =>
    row.map((cell, at) => cell[textColumns.includes(at) ? 'padEnd' : 'padStart'](widths[at]!)).join('  '),
  );
}

export async function run(emit: Emit, options: BenchOptions): Promise<void> {
  const { sections, log } = options;
  const pairs: Pair[] = [];
  const timed: BenchResult[][] = [];
  const failures: string[] = [];
  try {
    for (const suite of SUITES.filter(({ section }) => sections.length === 0 || sections.includes(section)))
      for await (const row of measureSuite(suite, join(options.directory, 'certs'), options)) {
        if (options.progress) console.error(typeof row === 'string' ? row : row.results[0]!.case);
        if (typeof row === 'string') failures.push(row);
        else {
          for (const result of row.results) emit(result);
          pairs.push([row.results[0]!, row.hasPeer ? row.results[1] : undefined]);
          if (suite.section === 'files' || options.systems.includes(EARLIER_RELEASE)) timed.push(row.results);
        }
      }
  } finally {
    log('\nAbove 1, Kvorum is faster. The processor time of a call and the memory are servers+client.');
    for (const line of weakestFirst(pairs)) log(line);
    if (timed.length > 0) log(`\n${timesOfCalls(timed).join('\n')}`);
  }
  if (failures.length > 0) throw new Error(`rows have failed:\n${failures.join('\n')}`);
  if (pairs.length === 0) throw new Error('no row is selected; check --only and --row');
}
