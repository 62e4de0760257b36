/**
 * Adds the claims of one step to its transaction (step.ts). A job comes from the `ready` keys, or straight
 * from its group's line if the step gives it a seat (groups.ts).
 *
 * Invariant: a call gets jobs beyond its `limit` only if each of its jobs can spare an attempt. If its worker
 * dies, those that have not begun lose one, and so do those whose results it has not yet sent.
 */
import {
  type ActiveRecord,
  attemptsOf,
  isImplied,
  type Place,
  placeOfParts,
  timeText,
} from '../../layer_rules/queue/job_keys.ts';
import { type OpenMove, when } from '../../layer_rules/queue/job_moves.ts';
import {
  type JobRules,
  notesOf,
  type QueueRules,
  type StoredRules,
  seatsOf,
} from '../../layer_rules/queue/job_notes.ts';
import type { Groups, SeatedJob } from './groups.ts';
import type { Head } from './head.ts';
import type { ComingJob } from './lone_job.ts';
import { MAX_CALL_BYTES, type PendingCall } from './pending_call.ts';
import { type Entry, MAX_BATCH_MOVES, type OnCommitted, type QueueStore } from './queue_store.ts';
import { Rates, WHOLE_QUEUE } from './rates.ts';
import type { Step } from './step.ts';

/** The limit on the total payload size of the jobs that one transaction hands out to workers. */
const MAX_STEP_BYTES = 16 * 1024 * 1024;
/** The overhead that each job counts towards `MAX_STEP_BYTES` and `MAX_CALL_BYTES`, besides its payload. */
const JOB_BYTES = 1_024;
/** With fewer attempts, the one that a crash takes from a job claimed ahead would be missed. */
const MIN_ATTEMPTS_AHEAD = 3;

/** A job that is next in turn, with what has been read of it. */
interface Offer {
  readonly source: Entry | SeatedJob;
  readonly place: Place;
  readonly attempts: number;
  /** Its key follows from its id, so it has neither a place nor notes. */
  readonly isImplied: boolean;
  readonly rules: JobRules | undefined;
  readonly payload: Uint8Array | undefined;
  readonly group: string | undefined;
  /** The job's claim, if it is running although it waits, as in imported data. */
  readonly active: Entry | undefined;
  /** Until when its group's rate holds it back, or 0. */
  readonly heldUntilMs: number;
  /** False for a dead letter of a group that release 0.9.0 has revived, and that has lost its seat. */
  readonly hasSeat: boolean;
}

interface Terms<T> {
  readonly call: T;
  readonly slot: string | undefined;
  readonly isAhead: boolean;
}

export class Claims<T extends PendingCall> {
  /** True if the step hands out jobs and more are ready. */
  hasLeftJobs = false;
  /** When the queue's rate allows the next claim, if it has held one back. */
  rateOpensMs = Number.POSITIVE_INFINITY;
  readonly #step: Step<T>;
  readonly #store: QueueStore;
  readonly #ready: Head;
  readonly #groups: Groups;
  readonly #stored: StoredRules;
  readonly #rates: Rates;
  /** The jobs that the step gives a seat, and that no worker has got yet. */
  #seated: SeatedJob[] = [];
  /** The record of the last claim of a plain job, which the next ones on the same terms share. */
  #plain: (Terms<T> & { readonly record: ActiveRecord; readonly bytes: Uint8Array }) | undefined;

  constructor(step: Step<T>, store: QueueStore, ready: Head, groups: Groups, stored: StoredRules) {
    this.#step = step;
    this.#store = store;
    this.#ready = ready;
    this.#groups = groups;
    this.#stored = stored;
    this.#rates = new Rates(store, stored);
  }

  /** Fills free seats, including those of the jobs that the step acknowledges. */
  async addSeats(owner: T): Promise<void> {
    const step = this.#step;
    if (!this.#groups.hasWork && step.ends.size === 0) return;
    const before = step.batch.moves.length;
    this.#seated = await this.#groups.admit(step.batch, step.ends);
    step.own(owner, step.batch.moves.length - before);
    step.isIncomplete ||= this.#groups.maySeat;
  }

  /** Completes the transaction. The seated jobs that no worker has got become ready. */
  finish(): void {
    for (const job of this.#seated) this.#makeReady(job);
    this.#rates.write(this.#step.batch);
  }

  #makeReady({ move, place, attempts }: SeatedJob): void {
    move.success.push(...this.#store.moves.wait(place, attempts, place.atMs));
  }

  async add(takers: readonly T[], coming: ComingJob | undefined): Promise<void> {
    if (takers.length === 0) return;
    const [store, step, seated] = [this.#store, this.#step, this.#seated];
    const wanted = takers.reduce((sum, { request }) => sum + request.limit + (request.ahead ?? 0), 0);
    const pageSize = Math.min(wanted, MAX_BATCH_MOVES);
    let { entries, more }: { entries: Entry[]; more: boolean } = await this.#ready.first(pageSize);
    if (coming !== undefined && entries.length === 0 && !more) entries.push(coming);
    if (entries.length + seated.length === 0) return;
    let suspects: Entry[] = [];
    // Suspects sort first.
    if (entries.length > 0 && placeOfParts(entries[0]!.parts).isSuspect) {
      suspects = entries.filter(({ parts }) => placeOfParts(parts).isSuspect);
      const page = await store.page(store.keys.readyWithoutSuspects, pageSize);
      [entries, more] = [page.entries, page.rest !== undefined];
    }
    const slots = new Set<string>();
    if (takers.some(({ rules }) => rules.concurrency > 0))
      for await (const { parts } of store.section('slot')) slots.add(parts.at(-1)!);
    const maxBytes = Math.min(MAX_CALL_BYTES, store.maxValueBytes);
    let stepBytes = 0;
    for (const call of takers) {
      const [{ limit, ahead = 0, takesSuspect }, { rules }] = [call.request, call];
      let maxJobs = this.#allowsAhead(rules) ? limit + ahead : limit;
      for (let count = 0, bytes = 0; count < maxJobs;) {
        const slot = freeSlot(slots, rules.concurrency);
        if (slot === undefined && rules.concurrency > 0) break;
        if (this.#stored.rate !== undefined && (await this.#isRateSpent())) break;
        const ready = count === 0 && takesSuspect && suspects.length > 0 ? suspects : entries;
        // A job that gets its seat now is the last of those without a priority.
        const isSeatedNext =
          seated.length > 0 && (ready.length === 0 ? !more : ready === entries && isLow(ready[0]!));
        const from = isSeatedNext ? seated : ready;
        if (from.length === 0 || stepBytes >= MAX_STEP_BYTES || (!isSeatedNext && step.batch.isFull)) {
          step.isIncomplete ||= from.length > 0 || more;
          break;
        }
        const offer = await this.#offerOf(from[0]!);
        const sizeBytes = (offer.payload?.length ?? 0) + JOB_BYTES;
        if (!canSpareAttempt(offer)) maxJobs = limit;
        if (count >= maxJobs || (count > 0 && bytes + sizeBytes > maxBytes)) break;
        from.shift();
        if (this.#hand(offer, { call, slot, isAhead: count >= limit })) {
          count++;
          bytes += sizeBytes;
          stepBytes += sizeBytes;
          if (slot !== undefined) slots.add(slot);
        } else step.isIncomplete = true;
      }
    }
    this.hasLeftJobs = stepBytes > 0 && (entries.length + suspects.length > 0 || more);
  }

  /** A job that is claimed ahead would hold a slot, or spend a rate too early. */
  #allowsAhead({ concurrency, maxAttempts }: QueueRules): boolean {
    const { rate, groupRate } = this.#stored;
    return (
      concurrency === 0 && maxAttempts >= MIN_ATTEMPTS_AHEAD && rate === undefined && groupRate === undefined
    );
  }

  async #isRateSpent(): Promise<boolean> {
    const untilMs = await this.#rates.spentUntilMs(WHOLE_QUEUE);
    if (untilMs > 0) this.rateOpensMs = untilMs;
    return untilMs > 0;
  }

  async #offerOf(source: Entry | ComingJob | SeatedJob): Promise<Offer> {
    const store = this.#store;
    const isSeated = 'place' in source;
    const place = isSeated ? source.place : placeOfParts(source.parts);
    const attempts = isSeated ? source.attempts : attemptsOf(source.value);
    const implied = !isSeated && isImplied(source.parts);
    const rules = implied ? undefined : notesOf((await store.get(['notes', place.id]))?.value).rules;
    const read = 'payload' in source ? source.payload : store.bytes(['value', place.id]);
    const payload = read instanceof Promise ? await read : read;
    const active = store.hasFailedClaim ? await store.get(['active', place.id]) : undefined;
    const group = isSeated ? source.group : rules?.group;
    const hasSeat =
      isSeated ||
      group === undefined ||
      seatsOf((await store.get(['group', group]))?.value).includes(place.id);
    const heldUntilMs = group === undefined ? 0 : await this.#rates.spentUntilMs(group);
    return {
      source,
      place,
      attempts,
      isImplied: implied,
      rules,
      payload,
      group,
      active,
      heldUntilMs,
      hasSeat,
    };
  }

  /** Assigns a job to the call's worker. Returns false if this step cannot hand it out. */
  #hand(offer: Offer, terms: Terms<T>): boolean {
    const [store, step] = [this.#store, this.#step];
    const { moves } = store;
    const { source, place, attempts, payload, group, active, heldUntilMs } = offer;
    const { call } = terms;
    const { id } = place;
    if ('place' in source) {
      if (active !== undefined || payload === undefined || heldUntilMs > 0) {
        this.#makeReady(source);
        return false;
      }
      const [claim, onCommitted] = this.#claim(offer, payload, terms);
      source.move.compares.push(...claim.compares);
      source.move.success.push(...claim.success);
      source.listeners.push(onCommitted);
      this.#rates.count(source.move, source.group);
      return true;
    }
    if (step.batch.has(id)) return false;
    const { parts, modRevision } = source;
    if (active !== undefined || payload === undefined) {
      // The job has a `ready` key but cannot be handed out, as in the data of an interrupted import.
      // If the job is already running, remove the stray `ready` key. If its payload is missing, delay the
      // job, because the import may still write the payload. Each delay uses up one of the job's attempts.
      const [cause, writes] =
        active === undefined
          ? [
              moves.unchanged(['value', id], 0),
              moves.park(parts, place, attempts, call.rules, step.now.storeMs),
            ]
          : [moves.isHeld(id, active.createRevision), moves.leave(parts)];
      // The job may have become a dead letter, without a change of its notes.
      const freeSeat = (): void => void (group && this.#groups.note(group));
      step.add(call, id, when([moves.unchanged(parts, modRevision), cause], writes), freeSeat);
      return false;
    }
    if (!offer.hasSeat || heldUntilMs > 0) {
      const detour = offer.hasSeat
        ? moves.wait({ ...place, section: 'delayed', atMs: heldUntilMs }, attempts, store.nowMs())
        : moves.line(group!, place, attempts);
      step.add(call, id, when([moves.unchanged(parts, modRevision)], [moves.remove(parts), ...detour]));
      return false;
    }
    const [claim, onCommitted] = this.#claim(offer, payload, terms);
    moves.takeOut(claim, parts, modRevision);
    this.#rates.count(claim, group);
    step.add(call, id, claim, onCommitted);
    return true;
  }

  /** Returns what a claim needs beside leaving the job's waiting key. */
  #claim(offer: Offer, payload: Uint8Array, terms: Terms<T>): [OpenMove, OnCommitted] {
    const { moves, attempts } = this.#store;
    const { place, isImplied, group } = offer;
    const { call, slot, isAhead } = terms;
    const { id } = place;
    const nowMs = this.#step.now.storeMs;
    const isPlain = isImplied && offer.attempts === 0 && slot === undefined;
    const shared =
      isPlain && this.#plain?.call === call && this.#plain.isAhead === isAhead ? this.#plain : undefined;
    const record: ActiveRecord = shared?.record ?? {
      until: timeText(nowMs + call.rules.visibilityMs),
      attempt: offer.attempts + 1,
      slot,
      by: [call.request.worker, call.request.sequence],
      priority: place.priority || undefined,
      suspect: place.isSuspect || undefined,
      ahead: isAhead || undefined,
      since: isImplied ? undefined : place.atMs,
      turn: place.turn,
      visibilityMs: this.#stored.visibilityMs,
      group,
      keepDoneMs: this.#stored.keepDoneMs,
    };
    const recordBytes = shared?.bytes ?? Buffer.from(JSON.stringify(record));
    if (isPlain && shared === undefined) this.#plain = { call, slot, isAhead, record, bytes: recordBytes };
    attempts.expectClaim(id, { record, recordBytes, readyMs: place.atMs, atMs: nowMs });
    const onCommitted: OnCommitted = (succeeded, fence) => {
      if (succeeded) call.jobs.push({ id, fence, record, recordBytes, payload });
      else [this.#step.isIncomplete, this.#store.hasFailedClaim] = [true, true];
    };
    return [moves.claim(id, !isImplied, record, recordBytes), onCommitted];
  }
}

const canSpareAttempt = ({ attempts, rules, place }: Offer): boolean =>
  attempts === 0 && !place.isSuspect && (rules?.maxAttempts ?? MIN_ATTEMPTS_AHEAD) >= MIN_ATTEMPTS_AHEAD;

const isLow = ({ parts }: Entry): boolean => placeOfParts(parts).priority < 0;

function freeSlot(taken: ReadonlySet<string>, concurrency: number): string | undefined {
  // Under a concurrency limit of N, each running job holds one of the slots 0 to N - 1. A free number is not
  // enough, so also count the taken slots: if the limit was lowered from 5 to 2, jobs may still hold the
  // slots 3 and 4, and no further job may start.
  for (let slot = 0; slot < concurrency && taken.size < concurrency; slot++)
    if (!taken.has(String(slot))) return String(slot);
  return undefined;
}
