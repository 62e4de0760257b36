/**
 * Builds the transaction of a dispatcher's step: the results that workers report, and their new claims.
 *
 * Invariant: a call learns of a result or a claim only when the transaction has committed.
 */
import { shortened } from '../../foundation/errors.ts';
import type { TxnOp } from '../../kv/model/command.ts';
import { activeRecordOf, attemptsOf, placeOfParts, timeText } from '../../wire/queue/job_keys.ts';
import { type JobChange, when } from '../../wire/queue/job_moves.ts';
import type { ClaimedJob, WorkRequest } from '../../wire/queue/work_codec.ts';
import { type Batch, type Entry, MAX_BATCH_MOVES, type QueueStore } from './queue_store.ts';

/** The payloads of one response, unless its first job alone is larger, and those of one step. */
const MAX_CALL_BYTES = 1024 * 1024;
const MAX_STEP_BYTES = 16 * 1024 * 1024;
/** Counted for each job beside its payload. */
const JOB_BYTES = 1_024;
/** What a dead letter keeps of each text if space is short. */
const SHORT_FAILURE_LENGTH = 300;

/** A worker's call, and what it has achieved so far. */
export interface Turn {
  readonly request: WorkRequest;
  readonly name: string;
  readonly applied: boolean[];
  readonly jobs: ClaimedJob[];
  /** Until the claims of its earlier attempts have been looked up. */
  isRetry: boolean;
  /** The call is to claim nothing more. */
  isStopped: boolean;
}

export const nameOf = (worker: string, sequence: number): string => `${sequence} ${worker}`;

export const wantsJobs = ({ request, jobs, isStopped }: Turn): boolean =>
  request.limit > 0 && jobs.length === 0 && !isStopped;

/** Gives repeated calls the jobs that their earlier attempts have claimed. */
export async function findEarlierClaims(store: QueueStore, turns: readonly Turn[]): Promise<void> {
  const retries = turns.filter(({ isRetry, request }) => isRetry && request.limit > 0);
  if (retries.length === 0) return;
  const byName = new Map(retries.map((turn) => [turn.name, turn]));
  for await (const { parts, value, createRevision: fence } of store.section('active')) {
    const [id, record] = [parts.at(-1)!, activeRecordOf(value)];
    const turn = record.by && byName.get(nameOf(...record.by));
    const payload = turn && (await store.payload(id));
    if (payload !== undefined) turn?.jobs.push({ id, fence, record, payload });
  }
  for (const turn of retries) turn.isRetry = false;
}

export class Step<T extends Turn> {
  readonly batch: Batch;
  /** The call for which the first move is made. */
  firstOwner: T | undefined;
  /** A call that got no job may get one in another step. */
  isIncomplete = false;
  /** It has claimed jobs, and more are ready. */
  hasLeftJobs = false;
  readonly #store: QueueStore;

  constructor(store: QueueStore, maxMoves: number) {
    this.#store = store;
    this.batch = store.batch(maxMoves);
  }

  #add(owner: T, id: string, move: TxnOp, onCommitted?: Parameters<Batch['add']>[2]): void {
    this.firstOwner ??= owner;
    this.batch.add(id, move, onCommitted);
  }

  /** Returns false if some changes of the call must wait for the next step. */
  async addChanges(turn: T): Promise<boolean> {
    const store = this.#store;
    const { changes, rules } = turn.request;
    for (const change of changes.slice(turn.applied.length)) {
      if (this.batch.isFull || this.batch.has(change.id)) return false;
      // The comparison decides. It also shows that this node still leads.
      const record = activeRecordOf((await store.get(['active', change.id]))?.value);
      const move = store.moves.change(this.#fitted(change), record, rules, store.nowMs());
      this.#add(turn, change.id, move, (succeeded) => turn.applied.push(succeeded));
    }
    return true;
  }

  #fitted(change: JobChange): JobChange {
    const { action } = change;
    if (action.type !== 'fail' || !this.#store.isShortOfSpace) return change;
    const { error, stack, cause } = action.failure;
    const short = (text: string): string => shortened(text, SHORT_FAILURE_LENGTH);
    const failure = { error: short(error), stack: stack && short(stack), cause: cause && short(cause) };
    return { ...change, action: { ...action, failure } };
  }

  async addClaims(takers: readonly T[]): Promise<void> {
    if (takers.length === 0) return;
    const store = this.#store;
    const wanted = takers.reduce((sum, { request }) => sum + request.limit, 0);
    const pageSize = Math.min(wanted, MAX_BATCH_MOVES);
    const head = await store.page(store.keys.range('ready'), pageSize);
    if (head.entries.length === 0) return;
    const suspects = head.entries.filter(({ parts }) => placeOfParts(parts).isSuspect);
    const { entries, rest } =
      suspects.length === 0 ? head : await store.page(store.keys.readyWithoutSuspects, pageSize);
    const slots = new Set<string>();
    if (takers.some(({ request }) => request.rules.concurrency > 0))
      for await (const { parts } of store.section('slot')) slots.add(parts.at(-1)!);
    const maxBytes = Math.min(MAX_CALL_BYTES, store.maxValueBytes);
    let stepBytes = 0;
    for (const turn of takers) {
      const { limit, takesSuspect, rules } = turn.request;
      for (let count = 0, bytes = 0; count < limit; ) {
        const slot = freeSlot(slots, rules.concurrency);
        if (slot === undefined && rules.concurrency > 0) break;
        const from = count === 0 && takesSuspect && suspects.length > 0 ? suspects : entries;
        const entry = this.batch.isFull || stepBytes >= MAX_STEP_BYTES ? undefined : from[0];
        if (entry === undefined) {
          this.isIncomplete ||= from.length > 0 || rest !== undefined;
          break;
        }
        const payload = await store.payload(entry.parts.at(-1)!);
        const sizeBytes = (payload?.length ?? 0) + JOB_BYTES;
        if (count > 0 && bytes + sizeBytes > maxBytes) break;
        from.shift();
        if (await this.#addClaim(turn, entry, payload, slot)) {
          [count, bytes, stepBytes] = [count + 1, bytes + sizeBytes, stepBytes + sizeBytes];
          if (slot !== undefined) slots.add(slot);
        } else this.isIncomplete = true;
      }
    }
    this.hasLeftJobs = stepBytes > 0 && (entries.length + suspects.length > 0 || rest !== undefined);
  }

  /** Returns false if the key is no job that can run. */
  async #addClaim(
    turn: T,
    { parts, value, modRevision }: Entry,
    payload: Uint8Array | undefined,
    slot: string | undefined,
  ): Promise<boolean> {
    const { moves } = this.#store;
    const { worker, sequence, rules } = turn.request;
    const [place, attempts, nowMs] = [placeOfParts(parts), attemptsOf(value), this.#store.nowMs()];
    const { id } = place;
    if (this.batch.has(id)) return false;
    const active = await this.#store.get(['active', id]);
    if (active !== undefined || payload === undefined) {
      // An import of an earlier release leaves such keys: a second one for a running job, or one too early.
      const [cause, writes] =
        active === undefined
          ? [moves.unchanged(['value', id], 0), moves.park(parts, place, attempts, rules, nowMs)]
          : [moves.isHeld(id, active.createRevision), moves.leave(parts)];
      this.#add(turn, id, when([moves.unchanged(parts, modRevision), cause], writes));
      return false;
    }
    const record = {
      until: timeText(nowMs + rules.visibilityMs),
      attempt: attempts + 1,
      slot,
      by: [worker, sequence] as const,
      priority: place.priority || undefined,
      suspect: place.isSuspect || undefined,
    };
    this.#add(turn, id, moves.claim(parts, modRevision, record), (succeeded, fence) => {
      if (succeeded) turn.jobs.push({ id, fence, record, payload });
      else this.isIncomplete = true;
    });
    return true;
  }
}

function freeSlot(taken: ReadonlySet<string>, concurrency: number): string | undefined {
  for (let slot = 0; slot < concurrency; slot++) if (!taken.has(String(slot))) return String(slot);
  return undefined;
}
