/**
 * Commands on their way into the log, and the callers that wait for their results.
 *
 * Commands that arrive in one turn of the event loop become one log entry (or several, where they exceed `maxEntryBytes`). A waiter belongs to a position in an entry
 * and is answered when that entry is applied; when an entry of another term is applied at its index, the command was lost before it was committed and
 * surely did not take effect.
 *
 * Invariants: every waiter is settled exactly once; bytes queued and not yet answered stay below `maxPendingBytes`.
 */

import { KvError } from '../../errors.ts';
import { PendingMap } from '../../foundation/pending_map.ts';
import type { Command, CommandResult } from '../../kv/model/command.ts';
import type { StateMachineLimits } from '../../kv/model/limits.ts';
import type { Entry, ProposeResult } from '../../raft/types.ts';
import type { CallOptions } from '../../service/service.ts';
import type { Acknowledgement } from '../../service/write_stages.ts';
import { EntryBuilder } from '../../wire/commands/entry_codec.ts';
import { dependsOnLimits, encodeLimits } from '../../wire/commands/entry_limits.ts';
import { STOPPING } from '../stop_reason.ts';
import type { SlowWrites } from './slow_writes.ts';

interface Waiter {
  readonly command: Uint8Array;
  readonly decoded: Command | undefined;
  readonly resolve: (result: CommandResult) => void;
  readonly reject: (error: KvError) => void;
  readonly deadlineMs: number;
  /** As the service was called; for what is told of a slow write. */
  readonly call: CallOptions | undefined;
  readonly queuedMs: number;
  /** Its deadline has passed, and its caller was told. */
  overdue: boolean;
}

interface Batch {
  readonly term: number;
  readonly waiters: Waiter[];
  readonly bytes: number;
  readonly proposedMs: number;
  /** 0: not yet. */
  loggedMs: number;
  committedMs: number;
  /** Of a batch with a traced write: when other nodes had it. */
  readonly acknowledged: Acknowledgement[] | undefined;
}

/** Stands for a command that is in the log already. */
const NO_COMMAND = new Uint8Array(0);

export interface ProposalsOptions {
  readonly maxEntryBytes: number;
  readonly maxPendingBytes: number;
  /** Named in the entries whose commands depend on them. */
  readonly limits: StateMachineLimits;
  /** Puts entries into the Raft log. */
  readonly propose: (entries: readonly Uint8Array[]) => ProposeResult;
  /** Whether the log has room for so many bytes without new disk space. */
  readonly hasRoom: (bytes: number) => boolean;
  /** True while the engine wants no more writes, or room for so many bytes is still being made: commands wait. */
  readonly held: (bytes: number) => boolean;
  /** Monotonic. */
  readonly nowMs: () => number;
  readonly slowWrites: SlowWrites;
}

export class Proposals {
  readonly #options: ProposalsOptions;
  #queue: Waiter[] = [];
  #queuedBytes = 0;
  /** When the first command since the last `flush` was queued: the clock is read once a turn. */
  #turnMs = 0;
  /** Keyed by log index, oldest first. */
  readonly #inFlight = new PendingMap<number, Batch>();
  #inFlightBytes = 0;
  /** A traced write is queued. */
  #tracedQueued = false;
  /** Batches in flight that hold one. */
  #tracedBatches = 0;
  readonly #builder = new EntryBuilder();
  /** Commands whose entries were applied, and those that were refused or timed out, since the start. */
  committed = 0;
  failed = 0;
  /** Of the entries that are proposed here, and their bytes (entry_limits.ts). */
  readonly limits: StateMachineLimits;
  readonly encodedLimits: Uint8Array;

  constructor(options: ProposalsOptions) {
    this.#options = options;
    this.limits = options.limits;
    this.encodedLimits = encodeLimits(options.limits);
  }

  get pendingBytes(): number {
    return this.#queuedBytes + this.#inFlightBytes;
  }

  get pending(): boolean {
    return this.#queue.length > 0 || this.#inFlight.size > 0;
  }

  /** Commands whose callers wait. */
  get pendingCount(): number {
    let count = this.#queue.length;
    for (const { waiters } of this.#inFlight.values())
      for (const { overdue } of waiters) if (!overdue) count++;
    return count;
  }

  /**
   * Queues a command for the next `flush`. With `decoded`, the bytes must stay unchanged until they are applied.
   * @throws KvError OVERLOADED when too many bytes wait already.
   */
  add(
    command: Uint8Array,
    deadlineMs: number,
    call?: CallOptions,
    decoded?: Command,
  ): Promise<CommandResult> {
    if (this.pendingBytes + command.length > this.#options.maxPendingBytes && this.pendingBytes > 0) {
      this.failed++;
      return Promise.reject(
        new KvError('OVERLOADED', `${this.pendingBytes} bytes of writes are waiting already; try again`),
      );
    }
    this.#queuedBytes += command.length;
    if (this.#turnMs === 0) this.#turnMs = this.#options.nowMs();
    const queuedMs = this.#turnMs;
    if (call?.request?.span !== undefined) this.#tracedQueued = true;
    return new Promise((resolve, reject) => {
      this.#queue.push({ command, decoded, resolve, reject, deadlineMs, call, queuedMs, overdue: false });
    });
  }

  /** Waits for the result of an entry of one command that is in the log already, and decided. */
  resultOf(index: number, term: number, bytes: number, deadlineMs: number): Promise<CommandResult> {
    const nowMs = this.#options.nowMs();
    return new Promise((resolve, reject) => {
      const command = NO_COMMAND;
      const waiters = [
        {
          command,
          decoded: undefined,
          resolve,
          reject,
          deadlineMs,
          call: undefined,
          queuedMs: nowMs,
          overdue: false,
        },
      ];
      const times = { proposedMs: nowMs, loggedMs: nowMs, committedMs: nowMs, acknowledged: undefined };
      this.#inFlight.set(index, { term, waiters, bytes, ...times });
      this.#inFlightBytes += bytes;
    });
  }

  get queued(): boolean {
    return this.#queue.length > 0;
  }

  /** Turns what is queued into log entries. REQUIRES: this node leads (else everything queued is refused as not applied). */
  flush(timeMs: number): void {
    this.#turnMs = 0;
    if (this.#queue.length === 0 || this.#options.held(this.#queuedBytes)) return;
    const queue = this.#queue;
    this.#queue = [];
    this.#queuedBytes = 0;
    let from = 0;
    while (from < queue.length) from = this.#proposeSome(queue, from, timeMs);
    this.#tracedQueued = false;
  }

  /** Proposes one entry from the front of `queue`; gives the position after the last command taken. */
  #proposeSome(queue: Waiter[], from: number, timeMs: number): number {
    const { maxEntryBytes, hasRoom, propose } = this.#options;
    let to = from;
    let bytes = 0;
    let limited = false;
    do {
      const { command } = queue[to]!;
      if (!limited && dependsOnLimits(command)) {
        this.#builder.add(this.encodedLimits);
        limited = true;
      }
      this.#builder.add(command);
      bytes += command.length;
      to++;
    } while (to < queue.length && bytes + queue[to]!.command.length <= maxEntryBytes);
    const waiters = from === 0 && to === queue.length ? queue : queue.slice(from, to);
    const entry = this.#builder.finish(timeMs);
    if (!hasRoom(entry.length)) {
      this.#refuse(
        waiters,
        new KvError('NO_SPACE', 'the disk is full: no writes until there is room; reads go on'),
      );
      return to;
    }
    const result = propose([entry]);
    if (!result.ok) {
      this.#refuse(waiters, refusal(result));
      return to;
    }
    this.#replaced(result.index);
    this.#inFlight.set(result.index, {
      term: result.term,
      waiters,
      bytes,
      proposedMs: this.#options.nowMs(),
      loggedMs: 0,
      committedMs: 0,
      acknowledged: this.#tracedQueued ? [] : undefined,
    });
    if (this.#tracedQueued) this.#tracedBatches++;
    this.#inFlightBytes += bytes;
    return to;
  }

  /** These entries are durable in this node's log. */
  logged(entries: readonly Entry[]): void {
    if (this.#inFlight.size === 0) return;
    const nowMs = this.#options.nowMs();
    for (const { index } of entries) {
      const batch = this.#inFlight.get(index);
      if (batch !== undefined) batch.loggedMs = nowMs;
    }
  }

  /** Another node has all entries up to `index` in its log. */
  acknowledged(node: number, index: number): void {
    if (this.#tracedBatches === 0) return;
    const atMs = this.#options.nowMs();
    for (const [at, { acknowledged }] of this.#inFlight)
      if (at <= index && acknowledged !== undefined && !acknowledged.some((one) => one.node === node))
        acknowledged.push({ node, atMs });
  }

  /** A majority has these entries. */
  noteCommitted(entries: readonly Entry[]): void {
    if (this.#inFlight.size === 0) return;
    const nowMs = this.#options.nowMs();
    for (const { index } of entries) {
      const batch = this.#inFlight.get(index);
      if (batch !== undefined) batch.committedMs = nowMs;
    }
  }

  /** Whether somebody here waits for the entry's results; drops waiters whose entry lost its place to another term's. */
  expects(index: number, term: number): boolean {
    const batch = this.#inFlight.get(index);
    if (batch === undefined) return false;
    if (batch.term === term) return true;
    this.#take(index, batch);
    this.#refuse(
      batch.waiters,
      new KvError('UNAVAILABLE', 'the leader changed before the write was committed; it did not take effect'),
    );
    return false;
  }

  /** The commands of an entry that this node proposed, in order. Empty for other entries. */
  commandsOf({ index, term }: Entry): readonly { readonly decoded: Command | undefined }[] {
    const batch = this.#inFlight.get(index);
    return batch?.term === term ? batch.waiters : [];
  }

  /** Answers the waiters of an applied entry; results stand in the order of its commands. */
  applied(index: number, results: readonly CommandResult[]): void {
    const batch = this.#inFlight.get(index);
    if (batch === undefined) return;
    this.#take(index, batch);
    const { waiters } = batch;
    this.committed += waiters.length;
    const nowMs = this.#options.nowMs();
    for (let i = 0; i < waiters.length; i++) {
      const waiter = waiters[i]!;
      if (!waiter.overdue) this.#ended(waiter, nowMs, nowMs, batch, index);
      waiter.resolve(results[i]!);
    }
  }

  #ended(
    { call, queuedMs }: Waiter,
    endedMs: number,
    appliedMs: number,
    batch: Batch | undefined,
    index: number,
  ): void {
    const { slowWrites } = this.#options;
    if (!slowWrites.wants(call, queuedMs, endedMs)) return;
    const { proposedMs = 0, loggedMs = 0, committedMs = 0, acknowledged } = batch ?? {};
    const stages = { queuedMs, proposedMs, loggedMs, committedMs, appliedMs, index, acknowledged };
    slowWrites.ended(call, stages, endedMs);
  }

  /** Entries up to `index` came in by a snapshot: whether the writes among them were ours is not known. */
  skippedTo(index: number): void {
    for (const [at, batch] of this.#inFlight) {
      // Not in order: what lost its place keeps its position in the map.
      if (at > index) continue;
      this.#take(at, batch);
      this.#refuse(
        batch.waiters,
        new KvError('UNAVAILABLE', 'the outcome of the write is not known', { maybeApplied: true }),
      );
    }
  }

  /** Rejects waiters whose deadline has passed. An entry already proposed may still be applied. */
  sweep(nowMs: number): void {
    let kept: Waiter[] | undefined;
    for (let i = 0; i < this.#queue.length; i++) {
      const waiter = this.#queue[i]!;
      if (waiter.deadlineMs <= nowMs) {
        kept ??= this.#queue.slice(0, i);
        this.#queuedBytes -= waiter.command.length;
        this.failed++;
        this.#ended(waiter, nowMs, 0, undefined, 0);
        waiter.reject(new KvError('TIMEOUT', 'the write waited too long and was not proposed'));
      } else kept?.push(waiter);
    }
    if (kept !== undefined) this.#queue = kept;
    for (const [index, batch] of this.#inFlight) {
      for (const waiter of batch.waiters) {
        // The waiter stays in its place, since results are matched by position; settling it twice does nothing.
        if (waiter.deadlineMs <= nowMs && !waiter.overdue) {
          waiter.overdue = true;
          this.failed++;
          this.#ended(waiter, nowMs, 0, batch, index);
          waiter.reject(
            new KvError('TIMEOUT', 'the write was not committed in time', { maybeApplied: true }),
          );
        }
      }
    }
  }

  /** Refuses what has not been proposed yet: it surely does not take effect. */
  refuseQueued(error: KvError): void {
    const queue = this.#queue;
    this.#queue = [];
    this.#queuedBytes = 0;
    this.#refuse(queue, error);
  }

  /** The node ends: nobody will be answered any more. */
  close(reason = STOPPING): void {
    this.refuseQueued(reason(false));
    for (const [index, batch] of this.#inFlight) {
      this.#take(index, batch);
      this.#refuse(batch.waiters, reason(true));
    }
  }

  /** An entry of an earlier term of ours gave way in this log; another node may still bring it back. */
  #replaced(index: number): void {
    const batch = this.#inFlight.get(index);
    if (batch === undefined) return;
    this.#take(index, batch);
    this.#refuse(batch.waiters, new KvError('UNAVAILABLE', 'the leader changed', { maybeApplied: true }));
  }

  #refuse(waiters: readonly Waiter[], error: KvError): void {
    for (const waiter of waiters) {
      if (!waiter.overdue) this.failed++;
      waiter.reject(error);
    }
  }

  #take(index: number, batch: Batch): void {
    this.#inFlight.delete(index);
    this.#inFlightBytes -= batch.bytes;
    if (batch.acknowledged !== undefined) this.#tracedBatches--;
  }
}

function refusal(result: Extract<ProposeResult, { ok: false }>): KvError {
  switch (result.reason) {
    case 'overloaded':
      return new KvError('OVERLOADED', 'too many uncommitted writes; try again');
    case 'transferring':
      return new KvError('NO_LEADER', 'leadership is being handed over; try again');
    default:
      return new KvError('NOT_LEADER', 'this node does not lead');
  }
}
