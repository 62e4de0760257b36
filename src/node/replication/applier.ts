/**
 * Applies committed entries to the state machine, in order, exactly once.
 *
 * The ready loop passes committed entries to `enqueue`. The applier runs their commands, gives the results to
 * the local callers that proposed them (proposals.ts), and reports the new applied index to the loop.
 *
 * The applier first loads the keys that an entry reads, which is synchronous unless the tree needs disk I/O.
 * It then applies the whole entry synchronously. Long backlogs, such as the replay at startup, are applied in
 * time slices to keep the event loop responsive.
 *
 * Invariants:
 * - Entries are applied in index order with no gap.
 * - An entry cannot be skipped, so corrupt data pauses the applier and any other failure stops the node.
 */

import { brokenInvariant, isCorruptionError } from '../../foundation/errors.ts';
import { exponentialBounds, Histogram } from '../../foundation/observability/metrics/instruments.ts';
import { nextTurn } from '../../foundation/pacing/turns.ts';
import type { Clock, Timers } from '../../foundation/ports.ts';
import type { ApplyContext, Command, CommandResult } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import { decodeConfiguration } from '../../raft/configuration.ts';
import {
  type Configuration,
  ENTRY_COMMAND,
  ENTRY_CONFIGURATION,
  ENTRY_NOOP,
  type Entry,
} from '../../raft/types.ts';
import type {
  Engine,
  IndexRange,
  KeyVersion,
  LoadRange,
  LoadRequest,
} from '../../storage/engine/engine_port.ts';
import { GROUP_KEYS } from '../../storage/packed_keys.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import { EntryReader } from '../../wire/commands/entry_codec.ts';
import type { LineageRecord } from '../directory/lineage_record.ts';
import type { NodeStorage } from '../directory/node_storage.ts';
import { encodeNodeState } from '../node_state.ts';
import type { Proposals } from './proposals.ts';

const SLICE_MS = 10;
/** Fewer writes gain nothing from `#expect`. */
const MIN_EXPECTED = 8;
const ENTRIES_BETWEEN_CLOCK_READS = 16;
/** Histogram buckets from 0.1 ms to 0.4 s. */
const APPLY_BOUNDS = exponentialBounds(0.0001, 4, 7);

/** The commands of an entry that local callers wait for, in order. Empty if another node proposed it. */
type Proposed = ReturnType<Proposals['commandsOf']>;

/** What the applier reports to the node. */
export interface ApplyListener {
  configurationApplied(configuration: Configuration, before: Configuration): void;
  /**
   * Reports corrupt data. If `blocksApply` is true, the corruption prevents an entry from being applied, and
   * the applier stays paused until a repair has installed a snapshot.
   */
  damaged(error: unknown, blocksApply: boolean): void;
}

interface ApplierOptions {
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly storage: Pick<NodeStorage, 'appliedIndex' | 'appliedTerm' | 'appliedConfiguration'> & {
    readonly lineage: Pick<LineageRecord, 'beginTerm'>;
  };
  readonly proposals: Pick<Proposals, 'commandsOf' | 'hasWaiters' | 'resolveApplied'> &
    Partial<Pick<Proposals, 'renewalIndex'>>;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly listener: ApplyListener;
}

/** The ready loop (ready_loop.ts), which owns the applier. */
interface Loop {
  /** Called with the new applied index after each batch of entries. */
  onApplied(index: number): void;
  fail(error: unknown): void;
}

export class Applier {
  readonly #options: ApplierOptions;
  readonly #loop: Loop;
  /**
   * The committed entries that wait to be applied, starting at position `#head`. The slots before `#head` are
   * set to undefined, so that applied entries can be garbage-collected. They may be large, and under load the
   * array is rarely empty and so rarely reset.
   */
  #queue: (Entry | undefined)[] = [];
  #head = 0;
  #backlogBytes = 0;
  #appliedBytes = 0;
  #alarm: { readonly atBytes: number; readonly call: () => void } | undefined;
  #busy = false;
  #paused = false;
  #failed = false;
  /** The number of queued entries skipped because a snapshot already covered them. */
  #dropped = 0;
  #index: number;
  #term: number;
  #configuration: Configuration;
  #idleWaiters: (() => void)[] = [];
  /**
   * Wakes the applier early while it waits for flushes to catch up. Called to pause the applier, or to apply
   * an urgent lease renewal.
   */
  #interrupt: (() => void) | undefined;
  /** The duration of each synchronously applied batch of entries. */
  readonly runSeconds = new Histogram(APPLY_BOUNDS);

  constructor(options: ApplierOptions, loop: Loop) {
    this.#options = options;
    this.#loop = loop;
    this.#index = options.storage.appliedIndex;
    this.#term = options.storage.appliedTerm;
    this.#configuration = options.storage.appliedConfiguration;
  }

  get appliedIndex(): number {
    return this.#index;
  }
  get appliedTerm(): number {
    return this.#term;
  }
  get appliedConfiguration(): Configuration {
    return this.#configuration;
  }
  get isPaused(): boolean {
    return this.#paused;
  }
  /** Bytes of committed entries waiting to be applied. */
  get backlogBytes(): number {
    return this.#backlogBytes;
  }
  /** Bytes of entries applied since this node was started. */
  get appliedBytes(): number {
    return this.#appliedBytes;
  }

  /**
   * Calls `call` once, after the entry that brings `appliedBytes` to `atBytes` is applied. Replaces any
   * callback that was registered before.
   */
  whenApplied(atBytes: number, call: () => void): void {
    this.#alarm = { atBytes, call };
  }

  /** Serializes the node state as of the applied index (node_state.ts). */
  readonly capture = (): Uint8Array =>
    encodeNodeState({ configuration: this.#configuration, kv: this.#options.stateMachine.captureState() });

  enqueue(entries: readonly Entry[]): void {
    for (const entry of entries) {
      this.#queue.push(entry);
      this.#backlogBytes += entry.data.length;
    }
    if (!this.#busy) this.#run();
    else if (this.#isUrgent) this.#interrupt?.();
  }

  /**
   * Whether the applier must keep applying entries even though flushes are behind. That is so while a lease
   * renewal from this node is unapplied, because the lease would expire if the renewal came late. It lasts
   * only while the engine has room for one extra memtable.
   */
  get #isUrgent(): boolean {
    const { proposals, engine } = this.#options;
    return this.#index < (proposals.renewalIndex ?? 0) && engine.hasHeadroom;
  }

  /** Whether nothing is queued, paused or waiting for a flush, so that `applySync` may apply an entry. */
  get idle(): boolean {
    return (
      !this.#busy &&
      !this.#paused &&
      !this.#failed &&
      this.#queue.length === 0 &&
      !this.#options.engine.behind
    );
  }

  /**
   * Applies an entry with one command synchronously, and returns the command's result. `entry.data` and the
   * buffers behind `command` only need to stay valid during the call. `context` must hold the same time and
   * limits that are encoded in the entry, so that a log replay gives the same result.
   *
   * Returns undefined if the command must first read keys from disk. The applier then copies the entry,
   * applies it once the keys are loaded, and passes the result to `Proposals`.
   * REQUIRES: `idle`, and the entry is the next in the log.
   */
  applySync(entry: Entry, command: Command, context: ApplyContext): CommandResult | undefined {
    const { engine, stateMachine } = this.#options;
    try {
      this.#checkIsNext(entry);
      const loading = engine.synchronous ? undefined : this.#load(entry, [{ decoded: command }]);
      if (loading === undefined) {
        const result = stateMachine.apply(context, command);
        this.#advanceTo(entry);
        return result;
      }
      const owned: Entry = { ...entry, data: new Uint8Array(entry.data) };
      this.#queue.push(owned);
      this.#backlogBytes += owned.data.length;
      this.#waitFor(loading.then(() => this.#applyQueued(owned)));
      return undefined;
    } catch (error) {
      this.#handleApplyError(error);
      throw error;
    }
  }

  /** Pauses after the current entry, until `resume` is called. Resolves when no entry is in progress. */
  pause(): Promise<void> {
    this.#paused = true;
    if (!this.#busy) return Promise.resolve();
    // Stop waiting for flushes, because on a full disk they never finish.
    this.#interrupt?.();
    return new Promise((resolve) => this.#idleWaiters.push(resolve));
  }

  /**
   * Resumes applying, optionally from a snapshot's position. Entries that the snapshot covers are dropped.
   */
  resume(snapshot?: { index: number; term: number; configuration: Configuration }): void {
    if (snapshot !== undefined) {
      this.#index = snapshot.index;
      this.#term = snapshot.term;
      this.#configuration = snapshot.configuration;
      // Report the snapshot's index as applied right away. If no entry follows the snapshot, nothing else
      // would wake the callers that wait for this index.
      this.#loop.onApplied(snapshot.index);
    }
    this.#paused = false;
    if (!this.#busy) this.#run();
  }

  #run(): void {
    if (this.#failed || this.#paused) return;
    const before = this.#index;
    const dropped = this.#dropped;
    const startedMs = this.#options.clock.monotonicMs();
    try {
      this.#applySlice();
    } catch (error) {
      this.#handleApplyError(error);
      return;
    }
    if (this.#head === this.#queue.length) {
      this.#queue = [];
      this.#head = 0;
    } else if (this.#head > 1024) {
      this.#queue = this.#queue.slice(this.#head);
      this.#head = 0;
    }
    if (this.#index !== before)
      this.runSeconds.observe((this.#options.clock.monotonicMs() - startedMs) / 1_000);
    if (this.#index !== before || this.#dropped !== dropped) this.#loop.onApplied(this.#index);
  }

  /** Pauses on corrupt data, which peers may be able to repair. Any other error stops the node. */
  #handleApplyError(error: unknown): void {
    if (isCorruptionError(error)) {
      this.#paused = true;
      this.#options.listener.damaged(error, true);
      return;
    }
    this.#failed = true;
    this.#loop.fail(error);
  }

  #applySlice(): void {
    const { engine, proposals, clock, timers } = this.#options;
    let startedMs = 0;
    for (let count = 1; this.#head < this.#queue.length; count++) {
      if (this.#paused) return;
      const entry = this.#queue[this.#head]!;
      if (entry.index <= this.#index) {
        this.#shift(entry);
        this.#dropped++;
        continue;
      }
      if (engine.behind && !this.#isUrgent) return this.#waitForEngine();
      const loading = this.#load(entry, proposals.commandsOf(entry));
      if (loading !== undefined) return this.#waitFor(loading.then(() => this.#applyQueued(entry)));
      this.#applyQueued(entry);
      if (count % ENTRIES_BETWEEN_CLOCK_READS === 0) {
        const nowMs = clock.monotonicMs();
        if (startedMs === 0) startedMs = nowMs;
        else if (nowMs - startedMs > SLICE_MS) {
          return this.#waitFor(nextTurn(timers));
        }
      }
    }
  }

  #waitForEngine(): void {
    this.#waitFor(
      new Promise((resolve, reject) => {
        this.#interrupt = resolve;
        this.#options.engine.caughtUp().then(resolve, reject);
      }),
    );
  }

  #waitFor(done: Promise<void>): void {
    this.#busy = true;
    done.then(
      () => {
        this.#busy = false;
        for (const resolve of this.#idleWaiters.splice(0)) resolve();
        // If the applier was waiting for an entry's keys to load from disk, that entry has just been applied.
        // Report the applied index here, because `#run` reports only the entries that it applies itself.
        this.#loop.onApplied(this.#index);
        this.#run();
      },
      (error) => {
        this.#busy = false;
        // Resolve pending `pause` calls on failure too, or they would hang.
        for (const resolve of this.#idleWaiters.splice(0)) resolve();
        this.#handleApplyError(error);
      },
    );
  }

  #load(entry: Entry, proposed: Proposed): Promise<void> | undefined {
    const { engine, stateMachine } = this.#options;
    if (entry.kind !== ENTRY_COMMAND || engine.synchronous) return undefined;
    return engine.load(readsOf(entry, stateMachine, proposed)) ?? undefined;
  }

  /** Applies the entry at the head of the queue, and settles the callers that wait for it. */
  #applyQueued(entry: Entry): void {
    const { proposals, listener } = this.#options;
    this.#shift(entry);
    const before = this.#configuration;
    const expected = proposals.hasWaiters(entry.index, entry.term);
    const results = this.#apply(entry, proposals.commandsOf(entry));
    if (expected) proposals.resolveApplied(entry.index, results);
    if (entry.kind === ENTRY_CONFIGURATION) listener.configurationApplied(this.#configuration, before);
  }

  /** Applies one entry and returns the results of its commands. */
  #apply(entry: Entry, proposed: Proposed): CommandResult[] {
    const { stateMachine } = this.#options;
    const { index, term, kind, data } = entry;
    this.#checkIsNext(entry);
    const results = new Array<CommandResult>(proposed.length);
    if (kind === ENTRY_COMMAND) {
      const reader = new EntryReader(data);
      let context: ApplyContext = { index, term, timeMs: reader.timeMs, limits: undefined };
      for (let i = 0; reader.next(); i++) {
        if (i % GROUP_KEYS === 0 && proposed.length - i >= MIN_EXPECTED) this.#expect(proposed, i);
        if (reader.limits !== context.limits) context = { ...context, limits: reader.limits };
        const command = proposed[i]?.decoded ?? decodeCommand(data, reader.start, reader.end);
        const result = stateMachine.apply(context, command);
        if (i < results.length) results[i] = result;
      }
    } else if (kind === ENTRY_CONFIGURATION) this.#configuration = decodeConfiguration(data);
    else if (kind === ENTRY_NOOP) this.#options.storage.lineage.beginTerm(entry, this);
    this.#advanceTo(entry);
    return results;
  }

  /** Prepares the processor's cache for the next group of this node's own writes. */
  #expect(proposed: Proposed, from: number): void {
    const keys: Uint8Array[] = [];
    for (let i = from; i < from + GROUP_KEYS && i < proposed.length; i++) {
      const command = proposed[i]!.decoded;
      if (command?.type === 'write') keys.push(command.operation.key);
    }
    this.#options.stateMachine.versionCache.expect(keys);
    this.#options.engine.expectPuts(keys);
  }

  #checkIsNext({ index }: Entry): void {
    if (index !== this.#index + 1)
      throw brokenInvariant(
        `cannot apply entry ${index} after applied index ${this.#index}: out of sequence`,
      );
  }

  #advanceTo({ index, term, data }: Entry): void {
    this.#index = index;
    this.#term = term;
    this.#appliedBytes += data.length;
    this.#options.engine.afterEntry(index, term, this.capture);
    const alarm = this.#alarm;
    if (alarm === undefined || this.#appliedBytes < alarm.atBytes) return;
    this.#alarm = undefined;
    alarm.call();
  }

  #shift(entry: Entry): void {
    this.#queue[this.#head++] = undefined;
    this.#backlogBytes -= entry.data.length;
  }
}

/**
 * Returns the keys and ranges that an entry's commands read, so that the engine can load them first.
 * REQUIRES: a command entry.
 */
export function readsOf(
  entry: Entry,
  stateMachine: StateMachine,
  proposed: readonly { readonly decoded: Command | undefined }[] = [],
): LoadRequest {
  const keys: Uint8Array[] = [];
  const headers: Uint8Array[] = [];
  const ranges: LoadRange[] = [];
  const older: KeyVersion[] = [];
  const naming: IndexRange[] = [];
  const reader = new EntryReader(entry.data);
  for (let i = 0; reader.next(); i++) {
    const reads = stateMachine.reads(proposed[i]?.decoded ?? decodeCommand(reader.command()), reader.limits);
    for (const key of reads.keys) keys.push(key);
    for (const key of reads.headers ?? []) headers.push(key);
    for (const range of reads.ranges) ranges.push(range);
    for (const version of reads.older ?? []) older.push(version);
    for (const rows of reads.naming ?? []) naming.push(rows);
  }
  const { writer } = stateMachine;
  const wantsValue = writer.needsPrevious ? (key: Uint8Array) => writer.isWatched(key) : undefined;
  return { keys, headers, wantsValue, ranges, older, naming };
}
