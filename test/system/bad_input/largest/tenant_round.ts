/**
 * One round of the test with two users. In each step the first fills a queue or a collection with what it
 * likes (structures.ts), and calls every route on it (route_drivers.ts). The second runs jobs throughout.
 * A seed always yields the same stores and requests, apart from the claims that they name.
 *
 * A round fails if:
 * - a call of the second user fails, or loses a job
 * - anybody gets an error of the node's own, such as a 500
 * - the node ends, stalls or logs an error
 *
 * Its caller judges the processor times of the samples.
 */
import { rmSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { connect } from '../../../../src/client/connect.ts';
import { internalsOf } from '../../../../src/client/internals.ts';
import { encodeTuple } from '../../../../src/client/requests/tuples.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { hasCode, messageOf } from '../../../../src/foundation/errors.ts';
import { DEFAULT_RULES } from '../../../../src/layer_rules/queue/job_notes.ts';
import {
  MAX_CALL_JOBS,
  MAX_WAIT_MS,
  type WorkRequest,
} from '../../../../src/layer_rules/queue/work_codec.ts';
import { prefixOfQueue } from '../../../../src/layers/queue/reports/queue_names.ts';
import { temporaryDirectory } from '../../../support/processes.ts';
import { logIn } from '../clients/http.ts';
import { type Input, urlOf } from '../requests/rest.ts';
import { MeteredNode } from './metered_node.ts';
import { TIMEOUT_MS } from './protocols.ts';
import { type Claim, DRIVEN_ROUTES, DRIVERS, type Scene } from './route_drivers.ts';
import {
  COLLECTION_SECTIONS,
  type Put,
  QUEUE_SECTIONS,
  type Section,
  Structures,
  times,
} from './structures.ts';

type User = 'root' | 'a' | 'b';

/** What the first user may get. 501 is for a key that is no text. */
const REFUSALS = [400, 404, 409, 413, 429, 501];
/** These routes promise to go through any number of keys. */
const BATCHED = ['retryAllDeadJobs', 'deleteTree'];
/** These order all due jobs, or list all schedules, in turns. They get the usual time for each portion. */
const SWEEPING = ['claimJobs', 'work', 'listSchedules'];
const PORTION = { jobs: 4_000, bytes: 4 * 1024 * 1024 };
const BATCH_BYTES = 2 * 1024 * 1024;
const BATCH_PUTS = 2_000;
/** More than a heap of 256 MiB lets one user have. */
const MAX_WAITING_CALLS = 8_000;
/** The node stops reading from a connection that has about twice as many. */
const CALLS_PER_CONNECTION = 2_000;
const CALLS_AT_ONCE = 250;
const WAITING_REST_CLAIMS = 100;
/** Keeps the second user's share of the measured times small. */
const NEIGHBOUR_PAUSE_MS = 50;

export interface TenantRoundOptions {
  readonly seed: number;
  /** Multiplies the size of the stores, and the number of waiting calls. */
  readonly scale: number;
  /** For clients and peers. */
  readonly ports: readonly number[];
  /** One for each step. */
  readonly sections: readonly Section[];
  goesOn(): boolean;
}

export interface TenantSample {
  /** The id of a route, `work`, `metrics`, or `neighbour` for a call of the second user. */
  readonly operation: string;
  readonly name: string;
  /** `answered`, or the code of the error. */
  readonly outcome: string;
  /** The node's processor time until the answer. */
  readonly busyMs: number;
  /** Multiplies the time that it may take. The second user's calls show whether it holds the node. */
  readonly allowance: number;
}

export const SECTIONS: readonly Section[] = [...QUEUE_SECTIONS, ...COLLECTION_SECTIONS];

const isOfCollection = (section: Section): section is (typeof COLLECTION_SECTIONS)[number] =>
  COLLECTION_SECTIONS.some((one) => one === section);

export class TenantRound {
  readonly samples: TenantSample[] = [];
  readonly faults: string[] = [];
  /** The jobs that the second user has completed. */
  neighbourJobs = 0;
  /** The most calls that have waited at once. */
  mostWaiting = 0;
  readonly #options: TenantRoundOptions;
  readonly #data = temporaryDirectory();
  readonly #node: MeteredNode;
  readonly #tokens = new Map<User, string>();
  #doing = 'the start';
  #portions = 1;
  #hasEnded = false;

  constructor(options: TenantRoundOptions) {
    this.#options = options;
    this.#node = new MeteredNode({ data: this.#data, memtableSize: '16MiB', ports: options.ports });
  }

  async run(): Promise<void> {
    const { seed, scale, sections, goesOn } = this.#options;
    let neighbour: Promise<void> | undefined;
    try {
      await this.#node.listening();
      await this.#addUsers();
      neighbour = this.#runNeighbour().catch((error: unknown) => this.#fault(`user b: ${messageOf(error)}`));
      for (const [step, section] of sections.entries())
        if (goesOn()) await this.#step(new Structures(seed * 1_000 + step, scale), `a${step}`, section);
      this.#hasEnded = true;
      await this.#node.watchOver(neighbour);
    } catch (error) {
      this.#fault(messageOf(error));
    } finally {
      this.#hasEnded = true;
      for (const line of await this.#node.kill()) this.#fault(`the node logged ${line.slice(0, 600)}`);
      await neighbour;
      rmSync(this.#data, { recursive: true, force: true });
    }
  }

  #fault(text: string): void {
    this.faults.push(`seed ${this.#options.seed}, ${this.#doing}: ${text}`);
  }

  async #connected(user: User | undefined, use: (store: Store) => Promise<unknown>): Promise<void> {
    const login = user && { user, password: user };
    const store = await connect({
      endpoints: [this.#node.addresses.clients],
      timeoutMs: TIMEOUT_MS,
      ...login,
    });
    await this.#node.watchOver(use(store)).finally(() => store.close());
  }

  async #addUsers(): Promise<void> {
    const users = ['root', 'a', 'b'] as const;
    await this.#connected(undefined, async ({ auth }) => {
      for (const name of users) {
        await auth.addUser(name, name);
        if (name !== 'root') await auth.addRole(name);
        await auth.grantRole(name, name);
        // Without its last byte, the prefix covers every name that begins with the user's.
        for (const kind of name === 'root' ? [] : ['queue', 'collection'])
          await auth.grant(name, 'readwrite', { prefix: encodeTuple([kind, name]).subarray(0, -1) });
      }
      await auth.enable();
    });
    for (const user of users)
      this.#tokens.set(user, `Bearer ${await logIn(this.#node.addresses.clients, { user, password: user })}`);
  }

  async #measured<T>(operation: string, name: string, call: () => Promise<[string, T]>): Promise<T> {
    const fromMs = this.#node.busyMs;
    const [outcome, result] = await this.#node.watchOver(call());
    this.samples.push({
      allowance: BATCHED.includes(operation)
        ? Number.POSITIVE_INFINITY
        : SWEEPING.includes(operation)
          ? this.#portions
          : 1,
      operation,
      name: `${name} on ${this.#doing}`,
      outcome,
      busyMs: this.#node.busyMs - fromMs,
    });
    return result;
  }

  /** Returns the outcome and the body. */
  async #fetch(
    user: User,
    [method, url]: [string, string],
    init: RequestInit = {},
  ): Promise<[string, string]> {
    const headers = { authorization: this.#tokens.get(user)! };
    const response = await fetch(`http://${this.#node.addresses.clients}${url}`, {
      method,
      headers,
      ...init,
    });
    const text = await response.text();
    if (response.ok) return ['answered', text];
    const { code } = JSON.parse(text) as { code: string };
    if (user !== 'a' || !REFUSALS.includes(response.status))
      this.#fault(`${method} ${url.slice(0, 100)} of ${user}: ${text.slice(0, 300)}`);
    return [code, '{}'];
  }

  #rest(user: User, operationId: string, input: Input): Promise<string> {
    const request = urlOf(operationId, input);
    const name = `${request[0]} ${request[1].slice(0, 90)} of ${user} with ${input.body?.length ?? 0} bytes`;
    return this.#measured(user === 'b' ? 'neighbour' : operationId, name, () =>
      this.#fetch(user, request, { body: input.body ?? null }),
    );
  }

  async #runNeighbour(): Promise<void> {
    const path = { queue: 'b' };
    for (; !this.#hasEnded; this.neighbourJobs++) {
      const body = String(this.neighbourJobs);
      await this.#rest('b', 'enqueueJob', { path, body });
      const { queues } = JSON.parse(await this.#rest('b', 'listQueues', {}));
      const { jobs } = JSON.parse(await this.#rest('b', 'claimJobs', { path, query: { visibility: '1h' } }));
      if (queues?.length !== 1 || queues[0].ready !== 1 || String(jobs?.[0]?.payload) !== body)
        throw new Error(`after job ${body}, it has ${JSON.stringify({ queues, jobs })}`);
      await this.#rest('b', 'ackJob', {
        path: { ...path, job: jobs[0].id },
        query: { fence: jobs[0].fence },
      });
      await pause(NEIGHBOUR_PAUSE_MS);
    }
  }

  async #step(random: Structures, name: string, section: Section): Promise<void> {
    const [kind, { description, puts, ids, count, bytes }] = isOfCollection(section)
      ? (['collection', random.collection(name, section)] as const)
      : (['queue', random.queue(name, section)] as const);
    const scene: Scene = { random, kind, name, ids, claims: [] };
    this.#portions = Math.ceil(count / PORTION.jobs + (count * bytes) / PORTION.bytes);
    this.#doing = `${name} (${description})`;
    // A queue's dispatcher sees the puts only while a worker waits.
    await (kind === 'queue' && random.chance(0.3)
      ? this.#whileWaiting(scene, 1, () => this.#fill(puts))
      : this.#fill(puts));
    if (kind === 'queue') {
      await this.#rest('root', 'listQueues', {});
      await this.#measured('metrics', 'GET /metrics', () => this.#fetch('root', ['GET', '/metrics']));
    }
    for (const [operationId, driver] of Object.entries(DRIVERS[kind]))
      for (let left = operationId === 'listJobs' || kind === 'collection' ? 4 : 1; left > 0; left--) {
        const input = driver(scene);
        const text = await this.#rest('a', operationId, { ...input, path: { queue: name, ...input.path } });
        if (operationId === 'claimJobs') scene.claims.push(...((JSON.parse(text).jobs ?? []) as Claim[]));
      }
    if (kind === 'queue') await this.#work(scene);
    // Otherwise the list of all queues would take the sum of their times.
    const prefixBase64 = Buffer.from(encodeTuple([kind, name])).toString('base64url');
    await this.#rest('a', 'deleteTree', { query: { prefixBase64 } });
  }

  #fill(puts: Iterable<Put>): Promise<void> {
    return this.#connected('a', async (store) => {
      let [batch, bytes] = [new Map<string, Put>(), 0];
      for (const put of puts) {
        batch.set(Buffer.from(put.key).toString('latin1'), put);
        bytes += put.key.length + put.value.length;
        if (bytes < BATCH_BYTES && batch.size < BATCH_PUTS) continue;
        await store.batch([...batch.values()], { raw: true });
        [batch, bytes] = [new Map(), 0];
      }
      if (batch.size > 0) await store.batch([...batch.values()], { raw: true });
    });
  }

  /** Returns the outcome, and the claims. */
  async #call(
    store: Store,
    queue: string,
    request: Partial<WorkRequest>,
  ): Promise<[string, readonly Claim[]]> {
    const whole: WorkRequest = {
      ...{ prefix: prefixOfQueue(queue), worker: 'w', sequence: 1, rules: DEFAULT_RULES },
      ...{ isRetry: false, stops: false, takesSuspect: true, limit: MAX_CALL_JOBS, waitMs: 0, changes: [] },
      ...request,
    };
    try {
      return ['answered', (await internalsOf(store).core.channel.call!('work', [whole], {})).jobs];
    } catch (error) {
      if (!hasCode(error, 'CLOSED', 'OVERLOADED')) this.#fault(`work: ${messageOf(error)}`);
      return ['refused', []];
    }
  }

  /** Calls `work` as the worker that the stored claims name, and then as a crowd. */
  async #work(scene: Scene): Promise<void> {
    const { random, name } = scene;
    const failure = { error: 'e'.repeat(1_000), stack: 's'.repeat(2_500), cause: 'c'.repeat(2_500) };
    await this.#connected('a', async (store) => {
      let claims: readonly Claim[] = scene.claims;
      for (const sequence of [1, 2, 3]) {
        const action = random.pick([
          { type: 'ack' },
          { type: 'fail', failure, isFinal: sequence > 2 },
        ] as const);
        const held = random.pick([undefined, [], times(4_000, (at) => at)]);
        const changes = claims.slice(0, MAX_CALL_JOBS).map(({ id, fence }) => ({ id, fence, action }));
        const request = { sequence, held, changes, isRetry: sequence === 1 || random.chance(0.5) };
        claims = await this.#measured('work', `work with ${changes.length} results`, () =>
          this.#call(store, name, request),
        );
      }
    });
    if (!random.chance(0.25) && this.mostWaiting > 0) return;
    const path = { queue: name };
    await this.#rest('a', 'pauseQueue', { path });
    await this.#whileWaiting(
      scene,
      Math.ceil(Math.min(1, this.#options.scale) * MAX_WAITING_CALLS),
      async () => {
        await this.#rest('a', 'getQueueRules', { path });
        await this.#rest('a', 'enqueueJob', { path, body: '1' });
        await this.#rest('a', 'resumeQueue', { path });
      },
    );
  }

  /** The workers leave afterwards, without a word. */
  async #whileWaiting({ name }: Scene, count: number, meanwhile: () => Promise<void>): Promise<void> {
    const leaving = new AbortController();
    const request = urlOf('claimJobs', { path: { queue: name }, query: { wait: '1m' } });
    for (let at = 0; at < Math.min(count, WAITING_REST_CLAIMS); at++)
      this.#fetch('a', request, { signal: leaving.signal }).catch((error: unknown) => {
        if (!leaving.signal.aborted) this.#fault(`a waiting claim: ${messageOf(error)}`);
      });
    let waiting = 0;
    const connectFrom = (first: number): Promise<void> =>
      this.#connected('a', async (store) => {
        const end = Math.min(count, first + CALLS_PER_CONNECTION);
        for (let at = first; at < end; at++) {
          const call = this.#call(store, name, { worker: `w${at}`, limit: 1, waitMs: MAX_WAIT_MS });
          waiting++;
          void call.then(() => waiting--);
          if (at % CALLS_AT_ONCE === 0) await store.get(['queue', name, 'absent']);
        }
        if (count > 1) this.mostWaiting = Math.max(this.mostWaiting, waiting);
        await (end < count ? connectFrom(end) : meanwhile());
      });
    await connectFrom(0).finally(() => leaving.abort());
  }
}

/** Returns what the rounds have failed to show. */
export function gapsOfTenants(rounds: readonly TenantRound[]): string[] {
  const called = new Set(rounds.flatMap(({ samples }) => samples.map(({ operation }) => operation)));
  const wanted = [...DRIVEN_ROUTES.map(({ operationId }) => operationId), 'work', 'metrics'];
  const gaps = wanted.filter((one) => !called.has(one)).map((one) => `no call of ${one}`);
  if (rounds.some(({ neighbourJobs }) => neighbourJobs === 0)) gaps.push('no job of the second user');
  if (!rounds.some(({ mostWaiting }) => mostWaiting > 100)) gaps.push('no crowd of waiting claims');
  return gaps;
}
