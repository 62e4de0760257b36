/**
 * Chooses a workload client's next call from its random stream and the results it has seen.
 *
 * Each key prefix gets its own kind of traffic:
 *   r/  registers: single-key calls only (get, put, delete, compare-and-set), so that
 *       linearizability can be checked per key
 *   k/  everything: batches, multi-key transactions, range deletes, scans, historical reads,
 *       values of all sizes
 *   t/  keys with a TTL: put, touch, get
 *
 * Invariants:
 * - Every put writes a unique value.
 * - A key in r/ has at most MAX_UNRESOLVED_WRITES writes in flight or with unknown outcome. At the limit its
 *   slot switches to a new key, because unknown outcomes slow down the linearizability search.
 */

import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { CompareStep, OperationRecord, Step, WatcherRecord } from '../events/observations.ts';
import type { Call } from './recorder.ts';
import { valueToken } from './values.ts';

const MAX_UNRESOLVED_WRITES = 8;
const REGISTERS = 6;
const PLAIN_KEYS = 40;
const TTL_KEYS = 10;
/** How many revisions back historical reads and watches may start. */
const PAST_REVISIONS = 300;

/** Key state shared by all clients of a workload. */
export class SharedKeys {
  /** How many times each register slot has switched to a new key. */
  private readonly generations = new Array<number>(REGISTERS).fill(0);
  /** Number of writes per key that are in flight or have an unknown outcome. */
  private readonly unresolvedWrites = new Map<string, number>();
  /** The last value that any client saw for each key. Used to build compares that succeed. */
  private readonly lastValues = new Map<string, string | undefined>();

  register(slot: number): string {
    const at = slot % REGISTERS;
    const key = `r/${at}.${this.generations[at]}`;
    if ((this.unresolvedWrites.get(key) ?? 0) < MAX_UNRESOLVED_WRITES) return key;
    this.generations[at]!++;
    return `r/${at}.${this.generations[at]}`;
  }

  onStart(call: Call): void {
    for (const key of writtenKeys(call.steps))
      this.unresolvedWrites.set(key, (this.unresolvedWrites.get(key) ?? 0) + 1);
  }

  onSettled(operation: OperationRecord): void {
    if (operation.outcome !== 'info') {
      for (const key of writtenKeys(operation.steps)) {
        this.unresolvedWrites.set(key, (this.unresolvedWrites.get(key) ?? 1) - 1);
      }
    }
    if (operation.outcome !== 'ok') return;
    for (let at = 0; at < operation.results.length; at++) {
      const step = operation.steps[at];
      const result = operation.results[at];
      if (result?.type === 'get' && result.entry !== undefined)
        this.lastValues.set(result.entry.key, result.entry.value);
      if (step?.type === 'get' && result?.type === 'get' && result.entry === undefined)
        this.lastValues.set(step.key, undefined);
      if (step?.type === 'put' && operation.succeeded) this.lastValues.set(step.key, step.value);
    }
  }

  lastValue(key: string): string | undefined {
    return this.lastValues.get(key);
  }
}

function writtenKeys(steps: readonly Step[]): string[] {
  return steps.flatMap((step) => (step.type === 'put' || step.type === 'delete' ? [step.key] : []));
}

/** Generates the calls of a workload client. */
export interface CallSource {
  /** Returns the next call for a client that has seen `seenRevision`. */
  next(seenRevision: number): Call;
  onStart(call: Call): void;
  onSettled(operation: OperationRecord): void;
  /** Chooses the range and start revision of a watch. */
  watch(seenRevision: number): WatchSpec;
}

/** Keeps only the sequential and eventual reads among the calls of `source`. */
export function weakReadsOf(source: CallSource): CallSource {
  return {
    next(seenRevision) {
      for (;;) {
        const call = source.next(seenRevision);
        if (call.level === 'sequential' || call.level === 'eventual') return call;
      }
    },
    onStart: (call) => source.onStart(call),
    onSettled: (operation) => source.onSettled(operation),
    watch: (seenRevision) => source.watch(seenRevision),
  };
}

export interface WatchSpec {
  readonly start: string;
  readonly end: string | undefined;
  /** 0 watches only new events. */
  readonly fromRevision: number;
  readonly filters?: WatcherRecord['filters'];
  readonly prevKv?: boolean | undefined;
}

interface ChoiceLimits {
  readonly maxValueBytes: number;
  readonly maxKeyBytes: number;
}

export class CallGenerator implements CallSource {
  readonly #random: SeededRandom;
  readonly #keys: SharedKeys;
  readonly #client: string;
  readonly #limits: ChoiceLimits;
  #values = 0;

  constructor(client: string, random: SeededRandom, keys: SharedKeys, limits: ChoiceLimits) {
    this.#client = client;
    this.#random = random;
    this.#keys = keys;
    this.#limits = limits;
  }

  onStart(call: Call): void {
    this.#keys.onStart(call);
  }

  onSettled(operation: OperationRecord): void {
    this.#keys.onSettled(operation);
  }

  next(seenRevision: number): Call {
    const random = this.#random;
    const timeoutMs = random.chance(0.1) ? random.int(20, 300) : random.int(1_000, 4_000);
    const roll = random.next();
    if (roll < 0.4) return { ...this.#registerCall(), timeoutMs };
    if (roll < 0.88) return { ...this.#plainCall(seenRevision), timeoutMs };
    return { ...this.#ttlCall(), timeoutMs };
  }

  /**
   * Chooses a range to watch. The watch starts now, after `seenRevision`, at a past or the first revision
   * (possibly compacted), or at a future revision.
   */
  watch(seenRevision: number): WatchSpec {
    const random = this.#random;
    const range = random.pick([
      { start: 'k/', end: 'k0' },
      { start: 'r/', end: 'r0' },
      { start: 't/', end: 't0' },
      { start: 'k/1', end: 'k/3' },
      { start: '', end: undefined },
      { start: this.#plainKey(), end: undefined },
    ]);
    const end = range.end ?? (range.start === '' ? undefined : `${range.start}\0`);
    const from = random.next();
    const next = seenRevision + 1;
    const past = Math.max(2, next - random.int(0, PAST_REVISIONS));
    const fromRevision =
      from < 0.35
        ? 0
        : from < 0.6
          ? Math.max(2, next)
          : from < 0.87
            ? past
            : from < 0.95
              ? 2
              : next + random.int(1, 40);
    return { start: range.start, end, fromRevision };
  }

  /** Returns a put of a new unique value. */
  value(key: string): Step {
    return this.#put(key, 0);
  }

  #registerCall(): Omit<Call, 'timeoutMs'> {
    const random = this.#random;
    const key = this.#keys.register(random.int(0, REGISTERS - 1));
    const chance = random.next();
    if (chance < 0.42) return { kind: 'get', steps: [{ type: 'get', key }], level: this.#level(0.7) };
    if (chance < 0.7) return { kind: 'put', steps: [this.#put(key, 0)] };
    if (chance < 0.78) return { kind: 'delete', steps: [{ type: 'delete', key }] };
    const from = this.#keys.lastValue(key);
    const compare: CompareStep = from === undefined ? { key, exists: false } : { key, value: from };
    return { kind: 'txn', compares: [compare], steps: [this.#put(key, 0)] };
  }

  #plainCall(seenRevision: number): Omit<Call, 'timeoutMs'> {
    const random = this.#random;
    const chance = random.next();
    const key = this.#plainKey();
    if (chance < 0.34) return { kind: 'put', steps: [this.#put(key, 0)] };
    if (chance < 0.4) return { kind: 'delete', steps: [{ type: 'delete', key }] };
    if (chance < 0.58) {
      const atRevision = random.chance(0.2) ? this.#pastRevision(seenRevision) : 0;
      return { kind: 'get', steps: [{ type: 'get', key }], level: this.#level(0.4), atRevision };
    }
    if (chance < 0.7) {
      const step: Step = {
        type: 'scan',
        ...this.#range(),
        reverse: random.chance(0.3),
        limit: random.chance(0.5) ? 0 : random.int(1, 12),
        atOnce: random.chance(0.4),
      };
      const atRevision = random.chance(0.2) ? this.#pastRevision(seenRevision) : 0;
      return { kind: 'scan', steps: [step], level: this.#level(0.5), atRevision };
    }
    if (chance < 0.82) return this.#batch();
    if (chance < 0.84) return { kind: 'txn', steps: [{ type: 'deleteRange', ...this.#range() }] };
    return this.#txn();
  }

  #batch(): Omit<Call, 'timeoutMs'> {
    const random = this.#random;
    const keys = this.#someKeys(random.chance(0.1) ? 20 : random.int(1, 5));
    const steps = keys.map((key): Step => (random.chance(0.2) ? { type: 'delete', key } : this.#put(key, 0)));
    return { kind: 'batch', steps };
  }

  #txn(): Omit<Call, 'timeoutMs'> {
    const random = this.#random;
    const [read, first, second, third] = this.#someKeys(4);
    const compares = [read!, first!].slice(0, random.int(0, 2)).map((key): CompareStep => {
      const value = this.#keys.lastValue(key);
      if (value !== undefined && random.chance(0.7)) return { key, value };
      return { key, exists: random.chance(0.5) };
    });
    const steps: Step[] = [{ type: 'get', key: read! }, this.#put(first!, 0), { type: 'get', key: first! }];
    if (random.chance(0.6)) steps.push(this.#put(second!, 0));
    if (random.chance(0.3)) steps.push({ type: 'delete', key: third! });
    const elseSteps: Step[] = [{ type: 'get', key: first! }];
    if (random.chance(0.3)) elseSteps.push(this.#put(third!, 0));
    return { kind: 'txn', compares, steps, elseSteps };
  }

  #ttlCall(): Omit<Call, 'timeoutMs'> {
    const random = this.#random;
    const key = `t/${random.int(0, TTL_KEYS - 1)}`;
    const ttlMs = random.chance(0.5) ? random.int(50, 500) : random.int(500, 3_000);
    const chance = random.next();
    if (chance < 0.45) return { kind: 'put', steps: [this.#put(key, ttlMs)] };
    if (chance < 0.65)
      return { kind: 'touch', steps: [{ type: 'touch', key, ttlMs: random.chance(0.1) ? 0 : ttlMs }] };
    if (chance < 0.7) return { kind: 'put', steps: [this.#put(key, 0)] };
    return { kind: 'get', steps: [{ type: 'get', key }], level: this.#level(0.8) };
  }

  #put(key: string, ttlMs: number): Extract<Step, { type: 'put' }> {
    return { type: 'put', key, value: valueToken(this.#client, ++this.#values, this.#sizeBytes(key)), ttlMs };
  }

  /** Most values are small. Enough are large to trigger flushes and compactions within a run. */
  #sizeBytes(key: string): number {
    const random = this.#random;
    const chance = random.next();
    if (key.startsWith('k/') && chance < 0.12) return random.int(1_000, 6_000);
    if (key.startsWith('k/') && chance < 0.123) return this.#limits.maxValueBytes;
    return random.int(10, 100);
  }

  #plainKey(): string {
    const random = this.#random;
    // A few keys are hot, and one key has the maximum length.
    if (random.chance(0.004))
      return `k/${'long'.repeat(this.#limits.maxKeyBytes)}`.slice(0, this.#limits.maxKeyBytes);
    const at = random.chance(0.4) ? random.int(0, 5) : random.int(0, PLAIN_KEYS - 1);
    return `k/${String(at).padStart(2, '0')}`;
  }

  #someKeys(count: number): string[] {
    const keys = new Set<string>();
    while (keys.size < count) keys.add(this.#plainKey());
    return [...keys];
  }

  #range(): { start: string; end: string } {
    const random = this.#random;
    const from = random.int(0, PLAIN_KEYS - 1);
    const to = from + random.int(1, random.chance(0.3) ? PLAIN_KEYS : 6);
    return {
      start: `k/${String(from).padStart(2, '0')}`,
      end: to > 99 ? 'k0' : `k/${String(to).padStart(2, '0')}`,
    };
  }

  #level(linearizable: number): OperationRecord['level'] {
    const random = this.#random;
    if (random.chance(linearizable)) return 'linearizable';
    return random.chance(0.5) ? 'sequential' : 'eventual';
  }

  #pastRevision(seenRevision: number): number {
    return Math.max(1, seenRevision - this.#random.int(0, PAST_REVISIONS));
  }
}
