/**
 * One round of the test at the limits: fills a new store, sends requests one at a time over every protocol,
 * kills the node, and compares the content after its restart. A seed always yields the same requests, as long
 * as the node refuses the same ones.
 *
 * A round fails if:
 * - an answer, an event or the content differs from the model's
 * - an ordinary request is refused, or a refusal has another code or changes the store
 * - a command visits or copies more than its budget allows
 * - the node ends, stalls or logs an error
 */
import { rmSync } from 'node:fs';
import { connectAdmin } from '../../../../src/client/cluster/admin.ts';
import { connect } from '../../../../src/client/connect.ts';
import { realPorts } from '../../../../src/foundation/real_ports.ts';
import { parseConfig } from '../../../../src/foundation/settings/config.ts';
import { MAX_WRITE_AMPLIFICATION_BYTES } from '../../../../src/kv/model/limits.ts';
import { temporaryDirectory } from '../../../support/processes.ts';
import type { Work } from './meter.ts';
import { MeteredNode, type NodeOptions } from './metered_node.ts';
import { difference, Model, type Request, shown, withCuts } from './model.ts';
import {
  type Answer,
  type Client,
  entryOf,
  isEtcd,
  PROTOCOLS,
  type Protocol,
  TIMEOUT_MS,
} from './protocols.ts';
import { ALL_KEYS, Requests } from './requests.ts';
import { Watcher } from './watcher.ts';

export const KINDS = [
  ...['gets', 'ranges', 'rangesBetweenWrites', 'compares', 'rewrites', 'touches', 'increments', 'deletes'],
  ...['deleteRanges', 'deleteRange', 'batch', 'range', 'plain', 'revoke', 'session'],
] as const;
export type Kind = (typeof KINDS)[number];
const NOT_IN_ETCD: readonly Kind[] = ['touches', 'increments'];
const PROTOCOL_NAMES = Object.keys(PROTOCOLS) as Protocol[];

const { maxVisitedKeys, maxReadBytes } = parseConfig({}).limits;
/** A scan is charged after each page, so it may pass the budget by one page of each source. */
const PAGE_VISITS = 10_000;
/** The steps after this one meet empty caches and sessions that were restored. */
const RESTART_STEP = 4 * KINDS.length;
export const REFUSAL = 'REQUEST_TOO_LARGE';

export interface RoundOptions extends Required<Pick<NodeOptions, 'nats' | 'ports'>> {
  readonly seed: number;
  /** Multiplies the size of the store. */
  readonly scale: number;
  readonly kinds: readonly Kind[];
  /** Watchers change what a write copies, so some steps run without. */
  readonly stepsUnwatched: number;
  /** Whether to take the step with this number. A step is one request of a kind, and what it needs. */
  goesOn(step: number): boolean;
}

/** One request that was sent. */
export interface Sample extends Work {
  readonly name: string;
  readonly protocol: Protocol;
  readonly kind: Kind | 'fill' | 'compaction';
  /** `answered`, or the code of the error. */
  readonly outcome: string;
  /** The node's processor time until the answer, and from then until all watchers had their events. */
  readonly busyMs: number;
  readonly deliveryMs: number;
}

export class Round {
  readonly samples: Sample[] = [];
  readonly faults: string[] = [];
  /** The events that were compared, by protocol. */
  readonly events = new Map<Protocol, number>();
  /** The node's processor time for each restart. */
  readonly restartsMs: number[] = [];
  readonly #options: RoundOptions;
  readonly #model = new Model();
  readonly #requests: Requests;
  readonly #nodeOptions: NodeOptions;
  readonly #clients = new Map<Protocol, Client>();
  readonly #watchers = new Map<Protocol, Watcher>();
  #node!: MeteredNode;
  #doing = 'the start';
  /** The last write with an `Idempotency-Key`, which is repeated after a restart too. */
  #keyed: { readonly request: Request; readonly key: string; readonly answer: Answer } | undefined;

  constructor(options: RoundOptions) {
    this.#options = options;
    this.#requests = new Requests(options.seed, this.#model, options.scale);
    // A small memtable moves most data into tables. A large one leaves a long log for the restart.
    const memtableSize = this.#requests.pick(['4MiB', '64MiB']);
    this.#nodeOptions = {
      data: temporaryDirectory(),
      nats: options.nats,
      ports: options.ports,
      memtableSize,
    };
  }

  async run(): Promise<void> {
    const { seed, kinds, stepsUnwatched, goesOn } = this.#options;
    try {
      await this.#start();
      await this.#raiseLevel();
      await this.#fill(this.#requests.fill());
      for (let step = 0; goesOn(step); step++) {
        const [pass, at] = [Math.floor(step / kinds.length), step % kinds.length];
        if (step === stepsUnwatched) this.#attachWatchers();
        if (step === RESTART_STEP) await this.#restartWithWatchers();
        // Six passes send each kind over each protocol.
        const able = PROTOCOL_NAMES.filter((one) => !isEtcd(one) || !NOT_IN_ETCD.includes(kinds[at]!));
        const protocol = able[(seed + pass + at) % able.length]!;
        if (this.#requests.chance(0.01))
          await this.#send('compaction', protocol, this.#requests.compaction());
        await this.#step(kinds[at]!, protocol);
        if (this.#model.events.some(({ type }) => type === 'delete'))
          await this.#fill(this.#requests.refill());
      }
      await this.#restart();
    } catch (error) {
      this.#fault(error instanceof Error ? error.message : String(error));
    } finally {
      await this.#stop();
      rmSync(this.#nodeOptions.data, { recursive: true, force: true });
    }
  }

  /** Otherwise the first flush raises the feature level, which takes a revision at a moment of its own. */
  async #raiseLevel(): Promise<void> {
    const endpoints = [this.#node.addresses.clients];
    await using admin = connectAdmin({ endpoints, ports: realPorts(), timeoutMs: TIMEOUT_MS });
    await admin.finishUpgrade();
    this.#model.revision += (await this.#node.takeWork()).systemWrites;
  }

  async #step(kind: Kind, protocol: Protocol): Promise<void> {
    const requests = this.#requests;
    requests.countsRanges = isEtcd(protocol);
    if (kind === 'session') return this.#session();
    if (kind === 'revoke') {
      const { lease } = await this.#post<{ lease: string }>('leases?ttl=24h');
      await this.#fill(requests.attach(BigInt(`0x${lease}`)));
      await this.#send(kind, protocol, { type: kind, lease: BigInt(`0x${lease}`) });
    } else await this.#send(kind, protocol, requests[kind]());
  }

  /** Leaves a session open, with large results that it must keep. */
  async #session(): Promise<void> {
    const { session } = await this.#post<{ session: number }>('sessions');
    const writes = Math.ceil(this.#requests.pick([1, 3, 30]) * this.#options.scale ** 1.5);
    for (let sequence = 1; sequence <= writes; sequence++) {
      const [request, key] = [this.#requests.largeResult(), `${session}.${sequence}`];
      const answer = await this.#send('session', 'rest', request, key);
      if (answer !== undefined) this.#keyed = { request, key, answer };
    }
    await this.#repeatKeyedWrite();
  }

  /** A result that was too large to keep expires, but no write is applied twice. */
  async #repeatKeyedWrite(): Promise<void> {
    if (this.#keyed === undefined) return;
    const { request, key, answer } = this.#keyed;
    this.#doing = `the repetition of ${shown(request)}`;
    const again = await this.#node.watchOver(orCode(this.#clients.get('rest')!.send(request, key)));
    if (again !== 'SESSION_EXPIRED') check('answer', again, answer);
    await this.#checkRevision();
  }

  async #fill(requests: Iterable<Request>): Promise<void> {
    for (const request of requests) await this.#send('fill', 'tcp', request);
  }

  /** Returns undefined for a refusal. */
  async #send(kind: Sample['kind'], protocol: Protocol, request: Request, key?: string) {
    const [node, model] = [this.#node, this.#model];
    const name = `request ${this.samples.length} (${kind}, ${protocol}): ${shown(request)}`;
    this.#doing = name;
    await node.takeWork();
    const sentMs = node.busyMs;
    const answer = await node.watchOver(orCode(this.#clients.get(protocol)!.send(request, key)));
    const answeredMs = node.busyMs;
    const work = await node.takeWork();
    const isRefused = typeof answer === 'string';
    if (answer === 'SESSION_EXPIRED' && work.submissions > 1) {
      // The client resent a slow write, whose result was too large for its session to keep.
      model.apply(request);
      await this.#checkEvents();
    } else if (isRefused) {
      if (answer !== REFUSAL) throw new Error(`refused with ${answer}`);
      if (model.isOrdinary(request)) this.#fault('an ordinary request was refused');
    } else {
      check('result', answer.result, withCuts(request, model.apply(request), answer.result));
      check('revision', answer.revision ?? model.revision, model.revision);
      await this.#checkEvents();
    }
    const times = { busyMs: answeredMs - sentMs, deliveryMs: node.busyMs - answeredMs };
    const tries = work.submissions > 1 ? `, sent ${work.submissions} times` : '';
    this.samples.push({
      name: name + tries,
      kind,
      protocol,
      outcome: isRefused ? answer : 'answered',
      ...times,
      ...work,
    });
    await this.#checkRevision();
    // Reads outside a transaction have no budget.
    if (work.submissions > 0) this.#checkBudget(work, kind === 'touches' || kind === 'rewrites');
    return isRefused ? undefined : answer;
  }

  #checkBudget(work: Work, rewrites: boolean): void {
    const allowances = [
      // The first pass over deleted keys is free. It may meet a key in a memtable and in the tree.
      ['checkVisits', work.submissions * (maxVisitedKeys + PAGE_VISITS) + 2 * work.newDeadKeys],
      ['applyVisits', maxVisitedKeys + PAGE_VISITS],
      // A value that is written again is copied out of the store and into it.
      ['applyCopiedBytes', rewrites ? 2 * MAX_WRITE_AMPLIFICATION_BYTES : maxReadBytes],
    ] as const;
    for (const [measure, allowed] of allowances)
      if (work[measure] > allowed) this.#fault(`${measure} is ${work[measure]}, allowed: ${allowed}`);
  }

  /** Every write raises the revision, so this finds a refused request that has changed the store. */
  async #checkRevision(): Promise<void> {
    const request = { type: 'get', key: 'none' } as const;
    const { revision } = await this.#node.watchOver(this.#clients.get('grpc')!.send(request));
    check("the store's revision", revision, this.#model.revision);
  }

  async #checkEvents(): Promise<void> {
    for (const [protocol, watcher] of this.#watchers) {
      const count = await this.#node
        .watchOver(watcher.expect(this.#model.events, this.#node))
        .catch((error: Error) => {
          throw new Error(`the watcher over ${protocol}: ${error.message}`);
        });
      this.events.set(protocol, (this.events.get(protocol) ?? 0) + count);
    }
  }

  /** One watcher sees all keys, and each other one a region. */
  #attachWatchers(): void {
    const requests = this.#requests;
    const widest = requests.pick(PROTOCOL_NAMES);
    const { large, medium, escaped, long, many, counters } = requests.regions;
    for (const [protocol, client] of this.#clients) {
      const { start, end } =
        protocol === widest ? ALL_KEYS : requests.pick([large, large, medium, escaped, long, many, counters]);
      this.#watchers.set(protocol, new Watcher(client, { start, end }, this.#model.revision + 1));
    }
  }

  async #restartWithWatchers(): Promise<void> {
    await this.#restart();
    this.#attachWatchers();
  }

  async #restart(): Promise<void> {
    this.#doing = `the restart after request ${this.samples.length - 1}`;
    await this.#stop();
    await this.#start();
    await this.#checkRevision();
    this.restartsMs.push(this.#node.busyMs);
    await this.#node.watchOver(this.#checkContent());
    await this.#repeatKeyedWrite();
  }

  async #checkContent(): Promise<void> {
    await using store = await connect({ endpoints: [this.#node.addresses.clients], timeoutMs: TIMEOUT_MS });
    const expected = this.#model.entries(ALL_KEYS);
    let count = 0;
    for await (const entry of store.scan()) check(`entry ${count}`, entryOf(entry), expected[count++]);
    check('the number of keys', count, expected.length);
  }

  async #start(): Promise<void> {
    this.#node = new MeteredNode(this.#nodeOptions);
    await this.#node.listening();
    for (const protocol of PROTOCOL_NAMES)
      this.#clients.set(protocol, await PROTOCOLS[protocol](this.#node.addresses));
  }

  async #stop(): Promise<void> {
    for (const line of await this.#node.kill()) this.#fault(`the node wrote ${line.slice(0, 300)}`);
    await Promise.all([...this.#clients.values()].map((client) => client.close()));
    this.#clients.clear();
    this.#watchers.clear();
  }

  async #post<T>(path: string): Promise<T> {
    const response = await fetch(`http://${this.#node.addresses.clients}/v1/${path}`, { method: 'POST' });
    if (!response.ok) throw new Error(`POST ${path}: ${await response.text()}`);
    return (await response.json()) as T;
  }

  #fault(what: string): void {
    this.faults.push(`seed ${this.#options.seed}: ${what}; in ${this.#doing}`);
  }
}

function check(name: string, actual: unknown, expected: unknown): void {
  const wrong = difference(actual, expected);
  if (wrong !== undefined) throw new Error(`${name}${wrong}`);
}

/** Resolves to the code of an error. */
function orCode(answer: Promise<Answer>): Promise<Answer | string> {
  return answer.catch((error: unknown) => {
    if (error instanceof Error && 'code' in error && typeof error.code === 'string') return error.code;
    throw error;
  });
}
