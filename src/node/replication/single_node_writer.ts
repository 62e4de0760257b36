/**
 * The synchronous write fast path of a single-node cluster. It logs, commits and applies a write within the
 * call, without a promise, a queue or a copy on the JavaScript heap. The steps are those of the ready loop
 * (ready_loop.ts).
 *
 * Invariants:
 * - The fast path runs only when nothing else is in flight, so writes keep their call order.
 * - An entry is logged with the configured durability, then committed, then applied. The `fsync` mode cannot
 *   complete synchronously and never uses this path.
 * - Nothing is applied after a failed log write.
 * - A write that may have to wait takes the normal path.
 * - An occasional result waits for I/O, so that a caller awaiting writes in a loop cannot starve timers.
 */
import type { Command, CommandResult, PutOp, WriteCommand } from '../../kv/model/command.ts';
import type { StateMachineLimits } from '../../kv/model/limits.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Clock } from '../../ports.ts';
import type { Entry, RaftCore } from '../../raft/types.ts';
import type { MaybePromise } from '../../record.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import type { SegmentedLog } from '../../storage/log/segmented_log.ts';
import { varintBytes } from '../../wire/bytes/varint.ts';
import { plainPutBytes, textBytes, writePlainPut } from '../../wire/commands/command_codec.ts';
import { SingleCommandEntry } from '../../wire/commands/entry_codec.ts';
import { dependsOnLimits } from '../../wire/commands/entry_limits.ts';
import { NO_WRITE_ID } from '../../wire/commands/write_id.ts';
import type { Health } from '../health.ts';
import type { Waiters } from '../waiters.ts';
import type { Applier } from './applier.ts';
import type { Proposals } from './proposals.ts';
import type { ReadyLoop } from './ready_loop.ts';
import type { StoreClock } from './store_clock.ts';

/** Larger entries do not benefit from the fast path. */
const MAX_ENTRY_BYTES = 256 * 1024;

export interface SingleNodeWriterOptions {
  readonly raft: RaftCore;
  readonly log: SegmentedLog;
  readonly applier: Applier;
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly proposals: Proposals;
  readonly waiters: Waiters;
  readonly readyLoop: ReadyLoop;
  readonly health: Health;
  readonly clock: Clock;
  readonly storeClock: StoreClock;
}

type Mutable<T> = { -readonly [K in keyof T]: T[K] };

export class SingleNodeWriter {
  readonly #options: SingleNodeWriterOptions;
  readonly #entry = new SingleCommandEntry(MAX_ENTRY_BYTES);
  /** The operation object, reused for every put. */
  readonly #operation: Mutable<PutOp>;
  readonly #command: WriteCommand;
  #keyOffset = 0;
  #valueOffset = 0;
  /** Disables the fast path: permanently if appends must wait for the disk, otherwise during a write. */
  #disabled: boolean;

  constructor(options: SingleNodeWriterOptions) {
    this.#options = options;
    this.#disabled = !options.log.supportsSyncAppend;
    const empty = this.#entry.bytes.subarray(0, 0);
    const fixed = { type: 'put', lease: 0n, prevKv: false, ignoreValue: false, ignoreLease: false } as const;
    this.#operation = { ...fixed, key: empty, value: empty, ttlMs: 0 };
    this.#command = { type: 'write', id: NO_WRITE_ID, operation: this.#operation };
  }

  /**
   * Puts a user key. The caller has already checked the size limits. Returns undefined if the write must take
   * the normal path.
   * @throws KvError UNAVAILABLE (maybeApplied) if the node has failed; CORRUPT if the key's current version
   * is damaged
   */
  put(
    key: Uint8Array | string,
    value: Uint8Array | string,
    ttlMs: number,
    timeoutMs: number,
  ): MaybePromise<CommandResult> | undefined {
    if (!this.#canUseFastPath()) return undefined;
    const keyBytes = textBytes(key) + 1;
    const valueBytes = textBytes(value);
    const timeMs = this.#options.storeClock.nowMs();
    const entry = this.#entry;
    const start = entry.begin(plainPutBytes(keyBytes, valueBytes, ttlMs), timeMs);
    if (start === 0) return undefined;
    const end = writePlainPut(entry.bytes, start, key, keyBytes, value, valueBytes, ttlMs);
    const operation = this.#operation;
    const keyOffset = start + 5 + varintBytes(keyBytes);
    const valueOffset = end - valueBytes;
    // Consecutive puts with the same key and value sizes reuse the buffer views.
    if (operation.key.length !== keyBytes || this.#keyOffset !== keyOffset) {
      operation.key = entry.viewOf(keyOffset, keyBytes);
      this.#keyOffset = keyOffset;
    }
    if (operation.value.length !== valueBytes || this.#valueOffset !== valueOffset) {
      operation.value = entry.viewOf(valueOffset, valueBytes);
      this.#valueOffset = valueOffset;
    }
    operation.ttlMs = ttlMs;
    const pendingRead = this.#options.engine.checkReadable(operation.key);
    if (pendingRead !== undefined) {
      // The normal path awaits the same read and reports any error.
      pendingRead.catch(() => undefined);
      return undefined;
    }
    return this.#write(entry.end(end), timeMs, this.#command, undefined, timeoutMs);
  }

  /**
   * Executes an already validated client command. Returns undefined if it must take the normal path.
   * @throws as `put`
   */
  write(encoded: Uint8Array, command: Command, timeoutMs: number): MaybePromise<CommandResult> | undefined {
    if (!this.#canUseFastPath()) return undefined;
    const timeMs = this.#options.storeClock.nowMs();
    const entry = this.#entry;
    const { limits, encodedLimits } = this.#options.proposals;
    const needsLimits = dependsOnLimits(encoded);
    const start = entry.begin(encoded.length, timeMs, needsLimits ? encodedLimits : undefined);
    if (start === 0) return undefined;
    entry.bytes.set(encoded, start);
    const data = entry.end(start + encoded.length);
    return this.#write(data, timeMs, command, needsLimits ? limits : undefined, timeoutMs);
  }

  #canUseFastPath(): boolean {
    const { applier, proposals, health, readyLoop } = this.#options;
    return (
      !this.#disabled &&
      !proposals.pending &&
      applier.idle &&
      health.state === 'ok' &&
      readyLoop.tryBeginTurn()
    );
  }

  #write(
    data: Uint8Array,
    timeMs: number,
    command: Command,
    limits: StateMachineLimits | undefined,
    timeoutMs: number,
  ): MaybePromise<CommandResult> | undefined {
    const { raft, log, readyLoop } = this.#options;
    const entry = raft.appendSingleNode(data);
    if (entry === undefined) return undefined;
    // Block re-entry: applying notifies watchers, which may issue another write.
    this.#disabled = true;
    try {
      if (!log.tryAppendSync(entry)) return undefined;
      raft.commitSingleNode(entry);
      return this.#apply(entry, timeMs, command, limits, timeoutMs);
    } catch (error) {
      readyLoop.fail(error);
      // Throw the same error as for any other write interrupted by a node failure.
      throw this.#options.health.endReason(true);
    } finally {
      this.#disabled = false;
    }
  }

  #apply(
    entry: Entry,
    timeMs: number,
    command: Command,
    limits: StateMachineLimits | undefined,
    timeoutMs: number,
  ): MaybePromise<CommandResult> {
    const { applier, proposals, waiters, clock, readyLoop } = this.#options;
    const result = applier.applySync(entry, command, timeMs, limits);
    if (result === undefined) {
      const { index, term, data } = entry;
      return proposals.resultOf(index, term, data.length, clock.monotonicMs() + timeoutMs);
    }
    waiters.check();
    return readyLoop.endTurn(result);
  }
}
