/**
 * Workload for contention_check.ts. Clients contend for locks and elections through the real recipes
 * (`store.lock`, `store.election`), write with their fencing tokens, and lose ownership.
 *
 * Key prefixes: `LOCK_QUEUE_PREFIX` (c/) holds the queue entries, which only the recipes write. g/ holds one
 * guarded key per queue.
 *
 * Invariants:
 * - Every wait has a timeout.
 * - A crashed client does nothing further.
 * - Every write to g/ compares its fencing token with its queue entry.
 */
import type { Held } from '../../../../src/client/types/lease_types.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import { LOCK_QUEUE_PREFIX } from '../events/observations.ts';
import type { ModelTxn } from '../events/reference_txn.ts';
import type {
  ContentionRecord,
  HoldSeen,
  LeaderQuery,
  LeaderSeen,
  LeadersSeen,
} from '../guarantees/contention_check.ts';
import { ignoreKvError } from './changes.ts';
import { writesOf } from './direct_calls.ts';
import type { ClientRecorder } from './recorder.ts';
import { tokenOf, valueBytes, valueToken } from './values.ts';

const LOCKS = [`${LOCK_QUEUE_PREFIX}lock-1`, `${LOCK_QUEUE_PREFIX}lock-2`] as const;
const ELECTIONS = [`${LOCK_QUEUE_PREFIX}office`] as const;
const VALUE_BYTES = 30;
const MAX_IDLE_MS = 1_500;
const decoder = new TextDecoder();

/** One incarnation of a contending client. */
export interface Contender {
  readonly name: string;
  /** A separate client for the recipes, because they make calls in the background. */
  readonly store: Store;
  /** Performs and records the fenced writes. */
  readonly recorder: ClientRecorder;
  readonly random: SeededRandom;
  /** Returns true once the client has crashed. */
  readonly isDead: () => boolean;
  /** Takes one call from the workload's budget. Returns false if none is left. */
  readonly takeCall: () => boolean;
  /** Waits for a short think time. */
  readonly pause: (mean: number) => Promise<void>;
  readonly sleep: (delayMs: number) => Promise<void>;
}

export class Contention {
  readonly record: ContentionRecord & {
    readonly holds: HoldSeen[];
    readonly looks: LeaderQuery[];
    readonly observers: LeadersSeen[];
    readonly fences: Map<string, number>;
  } = { holds: [], looks: [], observers: [], fences: new Map() };
  readonly #nowMs: () => number;
  #values = 0;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** Contends for up to `calls` rounds, or until the workload's call budget is exhausted. */
  async run(contender: Contender, calls: number): Promise<void> {
    const { random } = contender;
    const stop = new AbortController();
    if (random.chance(0.4)) void this.#observe(contender, random.pick(ELECTIONS), stop.signal);
    for (let done = 0; done < calls && !contender.isDead() && contender.takeCall(); done++) {
      if (random.chance(0.15)) await this.#queryLeader(contender, random.pick(ELECTIONS));
      else await this.#contend(contender);
      if (!contender.isDead()) await contender.pause(random.chance(0.1) ? 10 : 1);
    }
    stop.abort();
  }

  /** Ends all holds of a client that has crashed. */
  onCrash(name: string): void {
    for (const hold of this.record.holds) if (hold.client === name) this.#endHold(hold);
  }

  async #contend(contender: Contender): Promise<void> {
    const { store, random } = contender;
    const isLock = random.chance(0.65);
    const line = isLock ? random.pick(LOCKS) : random.pick(ELECTIONS);
    const ttlMs = random.chance(0.6) ? random.int(300, 1_500) : random.int(1_500, 6_000);
    const timeoutMs = random.chance(0.4) ? random.int(30, 400) : random.int(400, 4_000);
    const askedMs = this.#nowMs();
    try {
      if (isLock) {
        const lock = await store.lock(line, { ttlMs, timeoutMs });
        const hold = this.#recordHold(contender, line, lock, ttlMs, askedMs);
        await this.#writeWhileHeld(contender, hold);
        await this.#release(contender, hold, () => lock.release({ timeoutMs: 2_000 }));
      } else {
        const leadership = await store
          .election(line)
          .campaign(this.#newLeaderValue(contender), { ttlMs, timeoutMs });
        const hold = this.#recordHold(contender, line, leadership, ttlMs, askedMs);
        await this.#writeWhileHeld(contender, hold, () =>
          leadership.proclaim(this.#newLeaderValue(contender), { timeoutMs: 1_000 }),
        );
        await this.#release(contender, hold, () => leadership.resign({ timeoutMs: 2_000 }));
      }
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
    }
  }

  #recordHold(contender: Contender, line: string, held: Held, ttlMs: number, askedMs: number): HoldSeen {
    const hold: HoldSeen = {
      line,
      client: contender.name,
      ttlMs,
      askedMs,
      toldMs: this.#nowMs(),
      key: decoder.decode(held.key),
      fence: held.fence,
      endMs: Number.POSITIVE_INFINITY,
    };
    this.record.holds.push(hold);
    if (held.signal.aborted || contender.isDead()) this.#endHold(hold);
    else held.signal.addEventListener('abort', () => this.#endHold(hold), { once: true });
    return hold;
  }

  #endHold(hold: HoldSeen): void {
    hold.endMs = Math.min(hold.endMs, this.#nowMs());
  }

  /** Writes with the fencing token, even if ownership has been lost in the meantime. */
  async #writeWhileHeld(contender: Contender, hold: HoldSeen, proclaim?: () => Promise<void>): Promise<void> {
    const { random } = contender;
    // Idle long enough for the lease to expire unless it is renewed.
    if (random.chance(0.25))
      await contender.sleep(Math.min(MAX_IDLE_MS, hold.ttlMs * random.between(0.5, 1.5)));
    const writes = random.int(0, 4);
    for (let done = 0; done < writes && !contender.isDead() && contender.takeCall(); done++) {
      if (proclaim !== undefined && random.chance(0.4)) await ignoreKvError(proclaim);
      else await this.#write(contender, hold);
      if (!contender.isDead()) await contender.pause(random.chance(0.15) ? 10 : 0.5);
    }
  }

  async #release(contender: Contender, hold: HoldSeen, release: () => Promise<void>): Promise<void> {
    if (contender.isDead()) return;
    this.#endHold(hold);
    await ignoreKvError(release);
    // The token is stale by now, or will be soon.
    if (!contender.isDead() && contender.random.chance(0.4) && contender.takeCall())
      await this.#write(contender, hold);
  }

  async #write({ name, recorder, random }: Contender, { line, key, fence }: HoldSeen): Promise<void> {
    const value = this.#token(name);
    this.record.fences.set(value, fence);
    const guarded = `g/${line.slice(LOCK_QUEUE_PREFIX.length)}`;
    const nested: ModelTxn = {
      compares: [{ target: 'createRevision', relation: '=', key, end: undefined, operand: fence }],
      success: [{ type: 'put', key: guarded, value, lease: '0', prevKv: random.chance(0.3) }],
      failure: [],
    };
    await recorder.perform({
      kind: 'nested',
      steps: writesOf(nested),
      nested,
      timeoutMs: random.int(500, 3_000),
    });
  }

  async #queryLeader({ store }: Contender, line: string): Promise<void> {
    const askedMs = this.#nowMs();
    await ignoreKvError(async () => {
      const leader = await store.election(line).leader({ timeoutMs: 2_000 });
      const seen = leader === undefined ? undefined : this.#observedLeader(leader);
      this.record.looks.push({ line, askedMs, toldMs: this.#nowMs(), leader: seen });
    });
  }

  async #observe({ store, name, isDead }: Contender, line: string, signal: AbortSignal): Promise<void> {
    const leaders: LeaderSeen[] = [];
    this.record.observers.push({ line, client: name, leaders });
    await ignoreKvError(async () => {
      for await (const leader of store.election(line).observe({ signal })) {
        if (isDead()) return;
        leaders.push(this.#observedLeader(leader));
      }
    });
  }

  #observedLeader(leader: {
    readonly key: Uint8Array;
    readonly value: Uint8Array;
    readonly fence: number;
    readonly revision: number;
  }): LeaderSeen {
    const { fence, revision } = leader;
    const key = decoder.decode(leader.key);
    return { key, value: tokenOf(leader.value), fence, revision, toldMs: this.#nowMs() };
  }

  #newLeaderValue({ name }: Contender): Uint8Array {
    return valueBytes(this.#token(name));
  }

  /** Returns a unique value. All contenders share one counter, their only source of values. */
  #token(name: string): string {
    return valueToken(`${name}-c`, ++this.#values, VALUE_BYTES);
  }
}
