/**
 * `npm run harness -- chaos`: runs rounds of fault injection against real server processes. See
 * docs/internals/testing.md for the faults and checks.
 *
 * Each round runs in a child process. On a timeout or a termination signal, the child is killed and its
 * resources are released. The exit status is 1 if any round fails. The last output line has the totals.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { HISTORY_FILES } from './judge.ts';
import { drawPlan, FAULT_KINDS, formatStep, type Plan, type PlanOptions } from './plan.ts';
import { releaseResources } from './resources.ts';
import { type RoundResult, runRound, SETTLE_TIMEOUT_MS } from './round.ts';

const RESULT_FILE = 'result.json';
const USAGE = `usage: npm run harness -- chaos [OPTIONS]

  --rounds N                    how many (5); round i has the seed --seed + i
  --seconds N                   of each round (15)
  --nodes N                     3 to 7 (drawn from the seed)
  --seed N                      (drawn)
  --network proxy|namespaces    what cuts the links (drawn)
  --network nats                by proxy, with NATS servers between the nodes beside TCP
  --tls                         the nodes connect to each other over TLS (Linux)
  --faults KIND,...             only these: KINDS
  --jobs N                      rounds at the same time (1)
  --plan                        only print the plans
  --keep                        keep the files of rounds that passed

Example: npm run harness -- chaos --rounds 20 --jobs 2`;

interface Options {
  rounds: number;
  seconds: number;
  nodes: number | undefined;
  seed: number;
  network: Plan['network'] | undefined;
  tls: boolean;
  faults: string[] | undefined;
  jobs: number;
  keep: boolean;
  /** Print the plans without running them. */
  plan: boolean;
  /** The round's working directory. Set only in the child process that runs it. */
  directory: string | undefined;
}

function parseOptions(args: readonly string[]): Options {
  const options: Options = {
    rounds: 5,
    seconds: 15,
    nodes: undefined,
    seed: Math.floor(Math.random() * 1_000_000),
    network: undefined,
    tls: false,
    faults: undefined,
    jobs: 1,
    keep: false,
    plan: false,
    directory: undefined,
  };
  for (let at = 0; at < args.length; at++) {
    const name = args[at];
    const number = (from: number, to: number): number => {
      const value = Number(args[++at]);
      if (Number.isInteger(value) && value >= from && value <= to) return value;
      throw new Error(`${name} is ${args[at]}, allowed: a whole number from ${from} to ${to}`);
    };
    if (name === '--rounds') options.rounds = number(1, 100_000);
    else if (name === '--seconds') options.seconds = number(2, 3_600);
    else if (name === '--nodes') options.nodes = number(3, 7);
    else if (name === '--seed') options.seed = number(0, 2 ** 31);
    else if (name === '--jobs') options.jobs = number(1, 16);
    else if (name === '--tls') options.tls = true;
    else if (name === '--keep') options.keep = true;
    else if (name === '--plan') options.plan = true;
    else if (name === '--network') options.network = parseNetwork(args[++at]);
    else if (name === '--faults') options.faults = faultKinds(args[++at]);
    else if (name === '--directory') options.directory = args[++at];
    else throw new Error(`${name} is no option`);
  }
  return options;
}

function parseNetwork(name: string | undefined): Plan['network'] {
  if (name === 'proxy' || name === 'namespaces' || name === 'nats') return name;
  throw new Error(`--network is ${name}, allowed: proxy, namespaces, nats`);
}

function faultKinds(text = ''): string[] {
  const kinds = text.split(',');
  const wrong = kinds.find((kind) => !FAULT_KINDS.includes(kind));
  if (wrong !== undefined) throw new Error(`--faults has ${wrong}, allowed: ${FAULT_KINDS.join(', ')}`);
  return kinds;
}

interface RunningRound {
  readonly child: ChildProcess;
  readonly directory: string;
}

/** Runs rounds as child processes. */
class RoundRunner {
  readonly #options: Options;
  readonly #root: string;
  readonly #running = new Set<RunningRound>();
  readonly results: RoundResult[] = [];

  constructor(options: Options) {
    this.#options = options;
    this.#root = mkdtempSync(join(tmpdir(), 'kvorum-chaos-'));
  }

  async run(): Promise<void> {
    let next = 0;
    const lane = async (): Promise<void> => {
      while (next < this.#options.rounds) await this.#runRound(this.#options.seed + next++);
    };
    await Promise.all(Array.from({ length: this.#options.jobs }, lane));
    if (this.results.every(({ failures }) => failures.length === 0) && !this.#options.keep)
      rmSync(this.#root, { recursive: true, force: true });
  }

  /** Kills running rounds and releases their resources. Synchronous, so it can run in an exit handler. */
  abandon(): void {
    for (const { child, directory } of this.#running) {
      child.kill('SIGKILL');
      releaseResources(directory, !this.#options.keep);
    }
    if (!this.#options.keep && this.results.every(({ failures }) => failures.length === 0))
      rmSync(this.#root, { recursive: true, force: true, maxRetries: 5 });
  }

  async #runRound(seed: number): Promise<void> {
    const { seconds, nodes, network, tls, faults, keep } = this.#options;
    const directory = join(this.#root, `round-${seed}`);
    const args = ['--seed', String(seed), '--seconds', String(seconds), '--directory', directory];
    if (nodes !== undefined) args.push('--nodes', String(nodes));
    if (network !== undefined) args.push('--network', network);
    if (tls) args.push('--tls');
    if (faults !== undefined) args.push('--faults', faults.join(','));
    const child = spawn(process.execPath, [fileURLToPath(import.meta.url), ...args], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    const running = { child, directory };
    this.#running.add(running);
    const output: Buffer[] = [];
    child.stdout.on('data', (chunk: Buffer) => output.push(chunk));
    child.stderr.on('data', (chunk: Buffer) => output.push(chunk));
    const timer = setTimeout(() => child.kill('SIGKILL'), seconds * 1000 + SETTLE_TIMEOUT_MS);
    const ending = await new Promise<string>((resolve) =>
      child.on('close', (status, signal) => resolve(signal ?? String(status))),
    );
    clearTimeout(timer);
    this.#running.delete(running);
    const result = resultOf(directory, seed, ending, Buffer.concat(output).toString());
    this.results.push(result);
    const failed = result.failures.length > 0;
    releaseResources(directory, !failed && !keep);
    this.#report(result, directory);
  }

  #report(result: RoundResult, directory: string): void {
    const { seed, nodes, network, failures, skipped, operations, unknown, events, faults, maxRssBytes } =
      result;
    const made = Object.entries(faults).map(([kind, count]) => `${kind} ${count}`);
    const verdict = failures.length === 0 ? 'ok  ' : 'FAIL';
    console.log(
      `${verdict} seed ${seed}: ${nodes} nodes, ${network}, ${result.seconds.toFixed(0)} s, ${operations} operations (${unknown} unknown), ${events} events, ${Math.round(maxRssBytes / 1e6)} MB; ${made.join(', ')}`,
    );
    for (const what of skipped) console.log(`     skipped: ${what}`);
    if (failures.length === 0) return;
    for (const failure of failures.slice(0, 10)) console.log(`     ${failure.replaceAll('\n', '\n     ')}`);
    const { seconds, faults: only } = this.#options;
    const faultsWords = only === undefined ? '' : ` --faults ${only.join(',')}`;
    const networkWords = this.#options.network === undefined ? '' : ` --network ${this.#options.network}`;
    console.log(`     files: ${directory}`);
    console.log(
      `     again: npm run harness -- chaos --rounds 1 --seed ${seed} --seconds ${seconds} --nodes ${nodes}${faultsWords}${networkWords}${this.#options.tls ? ' --tls' : ''} --keep`,
    );
    for (const { file, model } of HISTORY_FILES)
      console.log(`     judge: kvorum check-history --model ${model} ${join(directory, file)}`);
  }
}

function resultOf(directory: string, seed: number, ending: string, output: string): RoundResult {
  const file = join(directory, RESULT_FILE);
  if (existsSync(file)) {
    const result: RoundResult = JSON.parse(readFileSync(file, 'utf8'));
    if (ending === '0') return result;
    return {
      ...result,
      failures: [...result.failures, `the round's process ended with ${ending}: ${output}`],
    };
  }
  return {
    seed,
    nodes: 0,
    network: 'none',
    failures: [`the round's process ended with ${ending} and left no result: ${output.slice(-3_000)}`],
    skipped: [],
    operations: 0,
    unknown: 0,
    events: 0,
    faults: {},
    maxRssBytes: 0,
    seconds: 0,
  };
}

function planOptions({ seed, nodes, seconds, network, tls, faults }: Options): PlanOptions {
  return { seed, nodes, seconds, network, tls, faults };
}

async function main(): Promise<void> {
  const args = process.argv.slice(2);
  if (args.includes('--help')) return console.log(USAGE.replace('KINDS', FAULT_KINDS.join(', ')));
  let options: Options;
  try {
    options = parseOptions(args);
  } catch (error) {
    console.error(
      `chaos: ${error instanceof Error ? error.message : String(error)}\n--help shows the options`,
    );
    process.exitCode = 2;
    return;
  }
  if (options.plan) {
    for (let seed = options.seed; seed < options.seed + options.rounds; seed++) {
      const { steps, ...plan } = drawPlan(planOptions({ ...options, seed }));
      console.log(`${JSON.stringify(plan)}\n${steps.map(formatStep).join('\n')}`);
    }
    return;
  }
  const { directory } = options;
  if (directory !== undefined) {
    // Exit if the parent process dies for any reason.
    const parent = process.ppid;
    setInterval(() => {
      if (process.ppid !== parent) process.exit(1);
    }, 1_000).unref();
    process.on('exit', () => releaseResources(directory, false));
    const result = await runRound(drawPlan(planOptions(options)), directory);
    writeFileSync(join(directory, RESULT_FILE), JSON.stringify(result));
    process.exit(0);
  }
  const rounds = new RoundRunner(options);
  process.on('exit', () => rounds.abandon());
  await rounds.run();
  const { results } = rounds;
  const sum = (of: (result: RoundResult) => number): number =>
    results.reduce((total, result) => total + of(result), 0);
  const failed = results.filter(({ failures }) => failures.length > 0);
  const steps = sum(({ faults }) => Object.values(faults).reduce((total, count) => total + count, 0));
  console.log(
    `${results.length} rounds, ${failed.length} failed, ${sum(({ operations }) => operations)} operations, ${sum(({ events }) => events)} watch events, ${steps} faults, ${sum(({ seconds }) => seconds).toFixed(0)} s of chaos`,
  );
  process.exitCode = failed.length > 0 ? 1 : 0;
}

await main();
