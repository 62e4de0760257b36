/**
 * The fast path for writes to an embedded store without `fsync`. Such a write waits for no peer and no sync,
 * so this writer saves the cost of a promise and a queue.
 *
 * For a put on an idle store, `propose` logs, commits and applies the command, and returns its result
 * synchronously ("within the call"). The steps are those of the ready loop (ready_loop.ts), which takes any
 * write that may have to wait.
 *
 * Invariants:
 * - A write runs within the call only when nothing else is in flight, so writes keep their call order.
 * - An entry is logged with the configured durability, then committed, then applied.
 * - Nothing is applied after a failed log write.
 * - Every so often, a write returns a promise that resolves only after pending I/O. A caller that awaits
 *   writes in a loop would otherwise starve timers.
 */
import type { MaybePromise } from '../../foundation/record.ts';
import type { ApplyContext, Command, CommandResult } from '../../kv/model/command.ts';
import type { RaftCore } from '../../raft/types.ts';
import type { CallOptions } from '../../service/service.ts';
import type { WriteTicket } from '../../service/session_order.ts';
import type { SegmentedLog } from '../../storage/log/segmented_log.ts';
import { dependsOnLimits, ReusedEntry } from '../../wire/commands/entry_codec.ts';
import type { Waiters } from '../waiters.ts';
import type { Applier } from './applier.ts';
import type { Health } from './health.ts';
import type { Proposals } from './proposals.ts';
import type { ReadyLoop } from './ready_loop.ts';
import type { StoreClock } from './store_clock.ts';

/** Larger entries go through the ready loop, because they gain nothing from being written synchronously. */
const MAX_ENTRY_BYTES = 256 * 1024;

interface SingleNodeWriterOptions {
  readonly raft: RaftCore;
  readonly log: SegmentedLog;
  readonly applier: Applier;
  readonly proposals: Proposals;
  readonly waiters: Waiters;
  readonly readyLoop: ReadyLoop;
  readonly health: Health;
  readonly storeClock: StoreClock;
  readonly deadline: (call?: CallOptions) => number;
}

export class SingleNodeWriter {
  readonly #options: SingleNodeWriterOptions;
  readonly #entry = new ReusedEntry(MAX_ENTRY_BYTES);
  /** Reused, because nothing keeps it, and V8 avoids its allocation only if it inlines the whole apply. */
  readonly #context: { -readonly [Name in keyof ApplyContext]: ApplyContext[Name] } = {
    index: 0,
    term: 0,
    timeMs: 0,
    limits: undefined,
  };
  /** Guards against reentry: applying a write notifies watchers, which may issue another write. */
  #isWriting = false;

  constructor(options: SingleNodeWriterOptions) {
    this.#options = options;
  }

  /**
   * Logs, commits and applies a command synchronously if the node is idle, and otherwise queues it in the
   * ready loop.
   * @throws KvError UNAVAILABLE (maybeApplied) if the node fails
   */
  propose(
    bytes: Uint8Array,
    deadlineMs: number | undefined,
    call: CallOptions | undefined,
    decoded: Command,
    costBytes?: number,
    ticket?: WriteTicket,
  ): MaybePromise<CommandResult> {
    const { readyLoop } = this.#options;
    const mayWrite = call?.moreFollow !== true && this.#isIdle() && readyLoop.tryBeginCycle();
    const result = mayWrite ? this.#write(bytes, deadlineMs, call, decoded) : undefined;
    if (result === undefined) return readyLoop.propose(bytes, deadlineMs, call, decoded, costBytes, ticket);
    ticket?.end();
    return result;
  }

  #isIdle(): boolean {
    const { applier, proposals, health, readyLoop } = this.#options;
    return (
      !this.#isWriting && !proposals.pending && applier.idle && health.policy.expectsRoom && readyLoop.idle
    );
  }

  /**
   * Logs, commits and applies one command. Returns undefined, with no effect, if the entry is too large or if
   * Raft or the log cannot take it now. The caller then queues the command in the ready loop.
   */
  #write(
    bytes: Uint8Array,
    deadlineMs: number | undefined,
    call: CallOptions | undefined,
    decoded: Command,
  ): MaybePromise<CommandResult> | undefined {
    const { raft, log, applier, proposals, readyLoop, waiters, storeClock, health } = this.#options;
    const hasLimits = dependsOnLimits(bytes);
    const timeMs = storeClock.nowMs();
    const data = this.#entry.encode(bytes, timeMs, hasLimits ? proposals.encodedLimits : undefined);
    const entry = data && raft.appendSingleNode(data);
    if (entry === undefined) return undefined;
    this.#isWriting = true;
    try {
      if (!log.tryAppendSync(entry)) return undefined;
      raft.commitSingleNode(entry);
      const context = this.#context;
      context.index = entry.index;
      context.term = entry.term;
      context.timeMs = timeMs;
      context.limits = hasLimits ? proposals.decodedLimits : undefined;
      const result = applier.applySync(entry, decoded, context);
      if (result === undefined) return proposals.resultOf(entry, deadlineMs ?? this.#options.deadline(call));
      waiters.check();
      return readyLoop.endCycle(result, entry.data.length);
    } catch (error) {
      readyLoop.fail(error);
      // Throw the same error as for any other write interrupted by a node failure.
      throw health.endReason(true);
    } finally {
      this.#isWriting = false;
    }
  }
}
