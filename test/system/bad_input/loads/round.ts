/**
 * Runs a round of loads, and judges it. A round passes if:
 * - every node stays alive and below its memory limit
 * - a small put and get on each node succeed beside the loads, and each load is served
 * - a limit explains every error
 * - all accounts return to their idle values once the clients have vanished
 *
 * The nodes have long timeouts for calls and elections, so that a busy machine fails no round.
 */
import { setMaxListeners } from 'node:events';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { parseConfig } from '../../../../src/foundation/settings/config.ts';
import { type Destination, openStore, TIMEOUT_MS } from '../clients/store.ts';
import { RECIPES } from './call_loads.ts';
import { describeError, open } from './clients.ts';
import type { Round } from './draw.ts';
import { IS_VERBOSE, type LimitedCluster, valueOfSize } from './limited_cluster.ts';
import { type Caller, type Load, OWN_PREFIX } from './load.ts';

export interface Outcome {
  /** Of the node that took most. */
  readonly peakMib: number;
  /** For each load. */
  readonly answers: readonly number[];
  /** How often each error that a limit explains has occurred. */
  readonly refusals: ReadonlyMap<string, number>;
  /** Empty if the round has passed. */
  readonly problems: readonly string[];
}

const POLL_MS = 25;
const GROWTH_MIB = 8;
const LONG_PAUSE_NS = 2e9;
const RETRY_MS = 200;
/** Only `server.idleTimeoutMs` ends a NATS client whose goodbye was lost. */
const SETTLE_MS = parseConfig({}).server.idleTimeoutMs + 15_000;
/** A node that is short of descriptors, or whose answers are not read, closes connections. */
const BROKEN =
  /^(ECONNRESET|EPIPE|ERR_HTTP2_\w+|ERR_STREAM_PREMATURE_CLOSE):|closed the connection|could be reached \(\S+ UNAVAILABLE \w+ ECONNRESET/;
/** Kvorum's client gives up a node that is silent for two seconds, as on a busy machine. */
const SILENT = /no data received from the node/;
/** On a machine that starves their processes, members also answer each other too late. */
const STARVED = /^(TIMEOUT|UNAVAILABLE):|this node is behind/;
/** Fewer leave a node enough descriptors. */
const MANY_CONNECTIONS = 300;

function trace(what: string): void {
  if (IS_VERBOSE) console.error(new Date(), what);
}

interface Running {
  readonly load: Load;
  /** The callers that have had neither an answer nor an error. */
  unanswered: number;
  answers: number;
}

class RoundRun {
  readonly problems = new Set<string>();
  /** These fail the round too, but do not end it, so that the nodes are still judged. */
  readonly unexplained = new Set<string>();
  readonly refusals = new Map<string, number>();
  readonly running: Running[];
  token: string | undefined;
  peakMib = 0;
  readonly #cluster: LimitedCluster;
  readonly #mayBreak: boolean;
  readonly #queueMs: number;
  readonly #ends: AbortController[] = [];
  #hasEnded = false;
  readonly #delays = monitorEventLoopDelay();

  constructor(cluster: LimitedCluster, { loads, queueMs = TIMEOUT_MS }: Round) {
    this.#cluster = cluster;
    this.#queueMs = queueMs;
    this.running = loads.map((load) => ({ load, unanswered: load.connections * load.callers, answers: 0 }));
    const connections = loads.reduce((total, load) => total + load.connections, 0);
    this.#mayBreak = connections >= MANY_CONNECTIONS || loads.some((load) => load.stalls);
  }

  async run(isSecured: boolean, seconds: number): Promise<void> {
    const cluster = this.#cluster;
    this.#delays.enable();
    await cluster.asRoot(async (root) => {
      for (const { load } of this.running) {
        const { values, prepare } = RECIPES.get(load.name)!;
        if (values === 'stored') await cluster.store(root, load.bytes);
        await prepare?.(root, this.#helper(load));
      }
      if (isSecured) this.token = await cluster.secure(root);
    });
    // These connect first: a node that is out of descriptors may turn new clients away.
    const connect = async (node: number): Promise<Store> => (await openStore(this.#target(node))).store;
    const nodes = cluster.nodes.map(({ command }, at) => ({
      endpoint: cluster.endpoints[at]!,
      pid: command.pid,
    }));
    const pauseMs = seconds === 0 ? 0 : POLL_MS;
    const { counts: probed } = await cluster.probe.start(
      { nodes, pauseMs, key: `${OWN_PREFIX}probe`, token: this.token },
      this.#newSignal(),
      ({ session, problem }) => {
        if (session !== undefined) cluster.sessions.add(session);
        if (problem !== undefined) this.problems.add(problem);
      },
    );
    const feeders = await Promise.all(this.running.map(() => connect(0)));
    await Promise.all(this.running.map((one) => this.#start(one)));
    const staying = this.running.filter(({ load }) => RECIPES.get(load.name)!.staysOpen);
    // Kvorum's client retries a refused watch in silence, so this also ends when no more are accepted.
    const lastStartMs = performance.now() + TIMEOUT_MS;
    for (let before = -1, now = 0; now !== before && staying.some((one) => one.unanswered > 0);) {
      // The first answers of thousands of watchers may be many gigabytes.
      if (performance.now() > lastStartMs) break;
      const endMs = performance.now() + 2_000;
      while (performance.now() < endMs && staying.some((one) => one.unanswered > 0)) await sleep(POLL_MS);
      [before, now] = [now, staying.reduce((total, one) => total + one.unanswered, 0)];
    }
    trace('the loads have started');
    const fed = this.running.map(({ load }, at) => {
      const { feed } = RECIPES.get(load.name)!;
      const count = { done: feed === undefined };
      if (feed !== undefined)
        void this.#repeat(`the writer beside ${load.name}`, async () => {
          await feed(feeders[at]!, this.#helper(load));
          count.done = true;
        });
      return count;
    });
    // A slow machine takes longer to fill a node, so the loads go on while its memory grows.
    for (
      let beforeMib = Number.NEGATIVE_INFINITY;
      !this.hasFailed() && this.peakMib >= beforeMib + GROWTH_MIB;
    ) {
      beforeMib = this.peakMib;
      const endMs = performance.now() + 1_000 * seconds;
      while (performance.now() < endMs && !this.hasFailed()) await sleep(POLL_MS);
    }
    // A call that was on its way does not count, so each probe must finish twice more.
    const wanted = probed.map((count) => count + 2);
    await this.#until('a small call succeeds beside the load', () =>
      probed.every((count, node) => count >= wanted[node]!),
    );
    await this.#until(
      'the writer beside the load succeeds',
      () => fed.every(({ done }) => done),
      this.#queueMs,
    );
    // The clients of one load may take all that a limit allows, and those of another be refused.
    const isServed = (one: Running): boolean =>
      one.answers > 0 || (this.running.length > 1 && this.#mayBreak);
    await this.#until('a call of each load succeeds', () => this.running.every(isServed));
  }

  /** Breaks all connections at once, in the middle of their calls. */
  end(): void {
    this.#hasEnded = true;
    this.#delays.disable();
    for (const end of this.#ends) end.abort();
  }

  /** Samples the nodes. A round ends at its first problem, because a node in trouble is slow. */
  hasFailed(): boolean {
    const { nodes, options } = this.#cluster;
    for (const [at, node] of nodes.entries()) {
      const [ending, peakMib] = [node.ending(), node.peakMib()];
      if (peakMib > this.peakMib) this.peakMib = peakMib;
      if (ending !== undefined) this.problems.add(`node ${at + 1} has ended with ${ending}`);
      if (peakMib >= options.limitMib)
        this.problems.add(`node ${at + 1} took more than ${options.limitMib} MiB`);
    }
    return this.problems.size > 0;
  }

  async #until(what: string, holds: () => boolean, limitMs = TIMEOUT_MS): Promise<void> {
    const endMs = performance.now() + limitMs;
    while (!holds() && !this.hasFailed()) {
      if (performance.now() > endMs) this.problems.add(`not within ${limitMs} ms: ${what}`);
      await sleep(POLL_MS);
    }
  }

  /** On a busy machine this process may pause for so long that a node takes its clients for stalled. */
  get #wasPaused(): boolean {
    return this.#delays.max > LONG_PAUSE_NS;
  }

  #newSignal(): AbortSignal {
    const end = new AbortController();
    setMaxListeners(0, end.signal);
    this.#ends.push(end);
    if (this.#hasEnded) end.abort();
    return end.signal;
  }

  #target(node: number): Destination {
    const { endpoints, nats, sessions } = this.#cluster;
    const { token } = this;
    return {
      endpoint: endpoints[node % endpoints.length]!,
      nats: nats.address,
      token,
      sessions,
      timeoutMs: this.#queueMs,
      signal: this.#newSignal(),
    };
  }

  #helper(load: Load): Caller {
    return {
      id: 0,
      load,
      ...valueOfSize(load.bytes),
      signal: new AbortController().signal,
      received: async () => undefined,
    };
  }

  /** No error is allowed here. */
  async #repeat(what: string, step: () => Promise<void>): Promise<void> {
    try {
      while (!this.#hasEnded) await step();
    } catch (error) {
      if (!this.#hasEnded) this.problems.add(`${what} failed with ${describeError(error)}`);
    }
  }

  async #start(running: Running): Promise<void> {
    const { load } = running;
    for (let connection = 0; connection < load.connections; connection++) {
      // The last node is a follower, and gets the first connection.
      const target = this.#target(connection + this.#cluster.nodes.length - 1);
      open(load.api, RECIPES.get(load.name)!, target).then(
        (call) => {
          for (let at = 0; at < load.callers; at++)
            void this.#call(running, connection * load.callers + at, target.signal, call);
        },
        (error: unknown) => {
          running.unanswered -= load.callers;
          this.#judge(load, error);
        },
      );
      // A burst would only overflow the kernel's queue of connections.
      if (connection % 100 === 99 || load.callers >= 1_000) await sleep(POLL_MS);
      // Encoding all uploads in one turn would leave the first connections silent for too long.
      else if (RECIPES.get(load.name)!.values === 'sends' && load.bytes > 100_000) await sleep(0);
    }
  }

  async #call(running: Running, id: number, signal: AbortSignal, call: (caller: Caller) => Promise<unknown>) {
    const { load } = running;
    let isFirst = true;
    const count = (answers: number): void => {
      running.answers += answers;
      if (isFirst) running.unanswered--;
      isFirst = false;
    };
    const received = async (): Promise<void> => {
      count(1);
      if (load.stalls && !signal.aborted)
        await new Promise((resolve) => signal.addEventListener('abort', resolve));
      signal.throwIfAborted();
    };
    const caller: Caller = { id, load, ...valueOfSize(load.bytes), signal, received };
    while (!signal.aborted) {
      try {
        const answer = await call(caller);
        const session = (answer as { session?: unknown } | undefined)?.session;
        if (session !== undefined) this.#cluster.sessions.add(Number(session));
        count(1);
        // With thousands of sockets that are always readable, this process would never get to its timers.
        await nextTurn();
      } catch (error) {
        count(0);
        this.#judge(load, error);
        const isHttp2 = load.api === 'grpc' || load.api === 'restHttp2';
        // A refused stream, and a connection of HTTP/2 that has broken, are not tried again.
        if (RECIPES.get(load.name)!.staysOpen || (isHttp2 && BROKEN.test(describeError(error)))) return;
        if (!signal.aborted) await sleep(RETRY_MS);
      }
    }
  }

  #judge({ name, api }: Load, error: unknown): void {
    if (this.#hasEnded) return;
    const text = describeError(error);
    const isExplained =
      SILENT.test(text) ||
      // Kvorum's client repeats a refused call until its timeout.
      /(^|the last attempt failed with )(OVERLOADED|COMPACTED):/.test(text) ||
      (this.#mayBreak && /could be reached \(\S+ OVERLOADED too many connections/.test(text)) ||
      (this.#wasPaused && this.#cluster.nodes.length > 1 && STARVED.test(text)) ||
      RECIPES.get(name)!.refusals?.test(text) ||
      ((this.#mayBreak || this.#wasPaused) && BROKEN.test(text));
    const kind = text.replace(/\d+/g, 'N').slice(0, 200);
    if (isExplained) this.refusals.set(kind, (this.refusals.get(kind) ?? 0) + 1);
    else this.unexplained.add(`${name} over ${api} failed with ${kind}`);
  }
}

/** @param seconds How long the loads run at least, once they have started. */
export async function runRound(cluster: LimitedCluster, round: Round, seconds: number): Promise<Outcome> {
  const idle = await cluster.accounts();
  for (const node of cluster.nodes) node.resetPeak();
  const run = new RoundRun(cluster, round);
  const { problems, refusals } = run;
  const note = (stage: string) => (error: unknown) => void problems.add(`${stage}: ${describeError(error)}`);
  await run.run(round.isSecured, seconds).catch(note('before the load'));
  run.end();
  trace('the clients have vanished');
  if (!run.hasFailed()) await settle(cluster, run, idle).catch(note('after the load'));
  // An exit is reported a moment after the connections break.
  if (problems.size > 0) await sleep(500);
  run.hasFailed();
  return {
    peakMib: run.peakMib,
    answers: run.running.map((one) => one.answers),
    refusals,
    problems: [...problems, ...run.unexplained],
  };
}

async function settle(
  cluster: LimitedCluster,
  run: RoundRun,
  idle: ReadonlyMap<string, number>,
): Promise<void> {
  const endMs = performance.now() + SETTLE_MS;
  let { token } = run;
  for (let polls = 0; !run.hasFailed(); polls++) {
    // A call that was on its way may leave a lease behind a clean-up.
    try {
      if (polls % 10 === 0) await cluster.cleanUp(token);
      token = undefined;
    } catch (error) {
      if (!SILENT.test(describeError(error)) || performance.now() > endMs) throw error;
      continue;
    }
    const held = [...(await cluster.accounts())].filter(([name, value]) => value > (idle.get(name) ?? 0));
    if (held.length === 0) return;
    if (polls % 10 === 0) trace(`still held: ${held.join('; ')}`);
    if (performance.now() > endMs) {
      for (const [name, value] of held)
        run.problems.add(`${name} stays at ${value}, idle: ${idle.get(name) ?? 0}`);
      return;
    }
    await sleep(2 * POLL_MS);
  }
}
