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
import { KvError } from '../../foundation/errors.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { Command, CommandResult, PutOp, WriteCommand } from '../../kv/model/command.ts';
import type { StateMachineLimits } from '../../kv/model/limits.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Entry, RaftCore } from '../../raft/types.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import type { SegmentedLog } from '../../storage/log/segmented_log.ts';
import { varintBytes } from '../../wire/bytes/varint.ts';
import {
  type ClientCommandLimits,
  checkClientCommand,
  decodeCommand,
  plainPutBytes,
  textBytes,
  writePlainPut,
} from '../../wire/commands/command_codec.ts';
import { dependsOnLimits, EntryReader, ReusedEntry } from '../../wire/commands/entry_codec.ts';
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
  readonly #entry = new ReusedEntry(MAX_ENTRY_BYTES);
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
    if (!this.#isIdle() || !this.#options.readyLoop.tryBeginTurn()) return undefined;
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
    const { engine, stateMachine } = this.#options;
    if (mustWait(engine.checkReadable(stateMachine.reads(this.#command)))) return undefined;
    return this.#write(entry.end(end), timeMs, this.#command, undefined, timeoutMs);
  }

  /**
   * Executes an already validated client command. Returns undefined if it must take the normal path.
   * @throws as `put`
   */
  write(encoded: Uint8Array, command: Command, timeoutMs: number): MaybePromise<CommandResult> | undefined {
    if (!this.#isIdle() || !this.#options.readyLoop.tryBeginTurn()) return undefined;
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

  /**
   * Validates and executes client commands as one entry. Returns undefined if they must take the normal path.
   * REQUIRES: at least one command, and the caller yields to I/O between calls.
   * @throws KvError UNAVAILABLE (maybeApplied) if the node has failed
   */
  writeAll(encoded: readonly Uint8Array[], clientLimits: ClientCommandLimits): CommandResult[] | undefined {
    const { engine, storeClock, proposals, applier, waiters } = this.#options;
    if (!this.#isIdle() || !engine.synchronous) return undefined;
    const timeMs = storeClock.nowMs();
    const needsLimits = encoded.some(dependsOnLimits);
    const data = this.#entry.encodeAll(encoded, timeMs, needsLimits ? proposals.encodedLimits : undefined);
    const commands = data && this.#checkedCommands(data, clientLimits);
    if (data === undefined || commands === undefined) return undefined;
    return this.#logAndApply(data, (entry) => {
      const results = applier.applyAllSync(
        entry,
        commands,
        timeMs,
        needsLimits ? proposals.limits : undefined,
      );
      waiters.check();
      return results;
    });
  }

  /** Decodes an entry's commands. Returns undefined if one is invalid or must wait for a read. */
  #checkedCommands(data: Uint8Array, clientLimits: ClientCommandLimits): Command[] | undefined {
    const { engine, stateMachine } = this.#options;
    const commands: Command[] = [];
    try {
      for (const reader = new EntryReader(data); reader.next(); ) {
        const command = decodeCommand(data, reader.start, reader.end);
        checkClientCommand(command, clientLimits, reader.end - reader.start);
        if (mustWait(engine.checkReadable(stateMachine.reads(command)))) return undefined;
        commands.push(command);
      }
    } catch (error) {
      // The normal path reports the error, and only for the command that has caused it.
      if (error instanceof KvError) return undefined;
      throw error;
    }
    return commands;
  }

  #isIdle(): boolean {
    const { applier, proposals, health, readyLoop } = this.#options;
    return (
      !this.#disabled &&
      !proposals.pending &&
      applier.idle &&
      health.state === 'ok' &&
      readyLoop.allowsFastPath
    );
  }

  #write(
    data: Uint8Array,
    timeMs: number,
    command: Command,
    limits: StateMachineLimits | undefined,
    timeoutMs: number,
  ): MaybePromise<CommandResult> | undefined {
    return this.#logAndApply(data, (entry) => this.#apply(entry, timeMs, command, limits, timeoutMs));
  }

  #logAndApply<T>(data: Uint8Array, apply: (entry: Entry) => T): T | undefined {
    const { raft, log, readyLoop } = this.#options;
    const entry = raft.appendSingleNode(data);
    if (entry === undefined) return undefined;
    // Block re-entry: applying notifies watchers, which may issue another write.
    this.#disabled = true;
    try {
      if (!log.tryAppendSync(entry)) return undefined;
      raft.commitSingleNode(entry);
      return apply(entry);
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
    return readyLoop.endTurn(result, entry.data.length);
  }
}

function mustWait(read: MaybePromise<void>): boolean {
  // The normal path awaits the same read and reports any error.
  read?.catch(() => undefined);
  return read !== undefined;
}
