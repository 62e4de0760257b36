/**
 * Records client requests and responses in the format of observations.ts.
 *
 * Clients use the public Store. Details that it hides (response revisions, write IDs, watch batch boundaries)
 * are captured on its channel.
 *
 * Invariants: each client has at most one operation in flight. Events are recorded in order. An operation
 * that never settles keeps the outcome `info`.
 */

import { internalsOf } from '../../../../src/client/internals.ts';
import type { Channel } from '../../../../src/client/types/channel.ts';
import type {
  BatchOperation,
  KeyEntry,
  Store,
  TxnCompare,
  TxnOperation,
  WatchEvent,
} from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { decodeCommand } from '../../../../src/wire/commands/command_codec.ts';
import type { WatchBatch } from '../../../../src/wire/messages/messages.ts';
import type {
  CompareStep,
  EntrySeen,
  EventSeen,
  OperationRecord,
  Step,
  StepResult,
  WatcherRecord,
} from '../events/observations.ts';
import type { ModelTxn } from '../events/reference_txn.ts';
import type { ApplicationRecord } from '../guarantees/application_check.ts';
import type { CompactionSeen } from '../guarantees/compaction_check.ts';
import type { ContentionRecord } from '../guarantees/contention_check.ts';
import type { IncrementSeen } from '../guarantees/counter_check.ts';
import type { MaintenanceRecord } from '../guarantees/maintenance_check.ts';
import type { PermissionRecord } from '../guarantees/permission_check.ts';
import type { ReplicaRecord } from '../guarantees/replica_check.ts';
import type { DirectCalls } from './direct_calls.ts';
import { type ChannelObserver, recordingChannel } from './recording_channel.ts';
import { tokenOf, valueBytes } from './values.ts';

/** One character a byte, so that tuple keys, which are not UTF-8, stay distinct and in order. */
const keyText = (key: Uint8Array): string => Buffer.prototype.latin1Slice.call(key, 0, key.length);
/** Read-only operations. An error never leaves their outcome unknown. */
const READS: ReadonlySet<OperationRecord['kind']> = new Set(['get', 'scan', 'range', 'leaseLook']);
/** Operations that bypass the Store API. */
const DIRECT_KINDS: ReadonlySet<OperationRecord['kind']> = new Set([
  'nested',
  'range',
  'leaseGrant',
  'leaseRevoke',
  'leaseKeepAlive',
  'leaseLook',
  'compact',
]);

/** Describes a call to perform. Fields that do not apply are omitted. */
export interface Call {
  readonly kind: OperationRecord['kind'];
  readonly steps: readonly Step[];
  readonly elseSteps?: readonly Step[] | undefined;
  readonly compares?: readonly CompareStep[] | undefined;
  readonly level?: OperationRecord['level'] | undefined;
  readonly atRevision?: number | undefined;
  /** Set for the kinds `nested` and `range`. */
  readonly nested?: ModelTxn | undefined;
  readonly timeoutMs: number;
}

/** The start or end of an operation in the chronological journal. */
export interface JournalLine {
  readonly operation: OperationRecord;
  readonly ends: boolean;
}

export class Recorder {
  readonly operations: OperationRecord[] = [];
  readonly watchers: WatcherRecord[] = [];
  readonly journal: JournalLine[] = [];
  /** Calls that threw something other than a KvError, which violates the Store's contract. */
  readonly strangeErrors: { readonly operation: string; readonly error: unknown }[] = [];
  /** Set if the run enforces permissions. */
  rights: PermissionRecord | undefined;
  /** Set if the run uses locks and elections. */
  contention: ContentionRecord | undefined;
  readonly increments: IncrementSeen[] = [];
  readonly reclaims: CompactionSeen[] = [];
  /** Set if the run uses transactions, collections, queues and mirrors. */
  applications: ApplicationRecord | undefined;
  /** Set if some clients use replicas. */
  replicas: ReplicaRecord | undefined;
  /** Set if the run uses quotas and alarms. */
  maintenance: MaintenanceRecord | undefined;
  /** The highest revision that any client has seen. */
  newestRevision = 1;
  readonly nowMs: () => number;

  /** @param nowMs The clock shared by all clients. */
  constructor(nowMs: () => number) {
    this.nowMs = nowMs;
  }

  client(name: string): ClientRecorder {
    return new ClientRecorder(name, this);
  }

  /** Returns the operations that have not settled. */
  pending(): OperationRecord[] {
    return this.operations.filter(
      ({ settledMs, errorCode }) => settledMs === Number.POSITIVE_INFINITY && errorCode === undefined,
    );
  }

  saw(revision: number): void {
    if (revision > this.newestRevision) this.newestRevision = revision;
  }
}

export class ClientRecorder implements ChannelObserver {
  readonly name: string;
  /** The highest revision that this client has seen in a response. */
  seenRevision = 0;
  readonly #recorder: Recorder;
  #store: Store | undefined;
  #direct: DirectCalls | undefined;
  #current: OperationRecord | undefined;
  #opening: WatcherRecord | undefined;
  readonly #open: WatcherRecord[] = [];

  constructor(name: string, recorder: Recorder) {
    this.name = name;
    this.#recorder = recorder;
  }

  /** Sets the store and its direct calls. Both must use the channel returned by `listen`. */
  use(store: Store, direct?: DirectCalls): void {
    this.#store = store;
    this.#direct = direct;
  }

  /** Wraps a channel so that its traffic is recorded. Pass the result to the store. */
  listen(channel: Channel): Channel {
    return recordingChannel(channel, this);
  }

  /**
   * Performs and records one call. Never throws.
   * REQUIRES: the previous call has settled.
   */
  async perform(call: Call): Promise<OperationRecord> {
    const recorder = this.#recorder;
    const operation: OperationRecord = {
      id: recorder.operations.length,
      client: this.name,
      kind: call.kind,
      invokedMs: recorder.nowMs(),
      settledMs: Number.POSITIVE_INFINITY,
      outcome: 'info',
      errorCode: undefined,
      revision: 0,
      writeIds: [],
      compares: call.compares ?? [],
      steps: call.steps,
      elseSteps: call.elseSteps ?? [],
      succeeded: true,
      nested: call.nested === undefined ? undefined : { asked: call.nested, answer: undefined },
      results: [],
      level: call.level ?? 'linearizable',
      atRevision: call.atRevision ?? 0,
      seenRevision: this.seenRevision,
    };
    recorder.operations.push(operation);
    recorder.journal.push({ operation, ends: false });
    this.#current = operation;
    try {
      operation.results = await this.#execute(operation, call.timeoutMs);
      operation.outcome = 'ok';
      this.saw(operation.revision);
    } catch (error) {
      this.#recordFailure(operation, error);
    }
    operation.settledMs = recorder.nowMs();
    this.#current = undefined;
    recorder.journal.push({ operation, ends: true });
    return operation;
  }

  /** Records a client crash: the call in flight never settles, and all watches end. */
  gone(): void {
    if (this.#current !== undefined) this.#current.errorCode = 'client gone';
    for (const record of [...this.#open])
      this.#end(record, { how: 'cancelled', code: '', compactRevision: 0 });
  }

  /**
   * Records watch events until the signal aborts or the watch fails. `slow` pauses after each batch to
   * simulate a slow consumer.
   */
  async watch(
    range: {
      readonly start: string;
      readonly end: string | undefined;
      readonly filters?: WatcherRecord['filters'];
      /** Whether events include the previous entry. */
      readonly prevKv?: boolean | undefined;
    },
    fromRevision: number,
    signal: AbortSignal,
    slow?: () => Promise<void>,
  ): Promise<WatcherRecord> {
    const recorder = this.#recorder;
    const record: WatcherRecord = {
      name: `${this.name}/${recorder.watchers.length}`,
      start: range.start,
      end: range.end,
      filters: range.filters,
      fromRevision,
      openedMs: recorder.nowMs(),
      // A store also sees revisions in answers that are not recorded, and starts its watch after those.
      seenRevision: Math.max(this.seenRevision, this.#store ? internalsOf(this.#store).core.seen.highest : 0),
      batches: [],
      ended: undefined,
    };
    recorder.watchers.push(record);
    this.#open.push(record);
    const options = watchedRange(range.start, range.end);
    let batches = 0;
    try {
      const events = this.#requireStore().watch({ ...options, fromRevision, signal, prevKv: range.prevKv });
      const iterator = events[Symbol.asyncIterator]();
      for (;;) {
        // The store opens the watch on its channel during the first `next()`.
        this.#opening = record;
        const nextEvent = iterator.next();
        this.#opening = undefined;
        const next = await nextEvent;
        if (next.done === true || record.ended !== undefined) break;
        record.batches.at(-1)?.events.push(eventSeen(next.value));
        if (slow === undefined || record.batches.length === batches) continue;
        batches = record.batches.length;
        await slow();
      }
      this.#end(record, { how: signal.aborted ? 'cancelled' : 'silent', code: '', compactRevision: 0 });
    } catch (error) {
      if (!(error instanceof KvError))
        recorder.strangeErrors.push({ operation: `watch ${record.name}`, error });
      const code = error instanceof KvError ? error.code : 'not a KvError';
      const compacted = error instanceof KvError ? error.details['compactRevision'] : undefined;
      const compactRevision = typeof compacted === 'number' ? compacted : 0;
      this.#end(record, { how: 'error', code, compactRevision });
    }
    return record;
  }

  /** Records the write ID of a command sent on the channel. */
  sent(command: Uint8Array): OperationRecord | undefined {
    const operation = this.#current;
    const decoded = decodeCommand(command);
    if (operation === undefined || decoded.type === 'openSession' || decoded.type === 'closeSession')
      return undefined;
    if (!('id' in decoded)) return operation;
    const { session, sequence } = decoded.id;
    const id = `${session}/${sequence}`;
    if (session !== 0 && !operation.writeIds.includes(id)) operation.writeIds.push(id);
    return operation;
  }

  reading(): OperationRecord | undefined {
    return this.#current;
  }

  openingWatch(): WatcherRecord | undefined {
    return this.#opening;
  }

  batch(record: WatcherRecord, batch: WatchBatch): void {
    if (record.ended !== undefined) return;
    record.batches.push({
      atMs: this.#recorder.nowMs(),
      revision: batch.revision,
      events: [],
      size: batch.events.length,
    });
    this.saw(batch.revision);
  }

  saw(revision: number): void {
    if (revision > this.seenRevision) this.seenRevision = revision;
    this.#recorder.saw(revision);
  }

  #requireStore(): Store {
    if (this.#store === undefined) throw new Error(`client ${this.name} has no store`);
    return this.#store;
  }

  #end(record: WatcherRecord, how: Omit<NonNullable<WatcherRecord['ended']>, 'atMs'>): void {
    record.ended ??= { atMs: this.#recorder.nowMs(), ...how };
    const at = this.#open.indexOf(record);
    if (at >= 0) this.#open.splice(at, 1);
  }

  #recordFailure(operation: OperationRecord, error: unknown): void {
    if (!(error instanceof KvError)) {
      this.#recorder.strangeErrors.push({
        operation: `${operation.kind} ${operation.id} of ${this.name}`,
        error,
      });
      operation.errorCode = 'not a KvError';
      return;
    }
    operation.errorCode = error.code;
    operation.outcome = READS.has(operation.kind) || !error.maybeApplied ? 'fail' : 'info';
    // Discard the revision captured on the channel, because the caller never received it.
    operation.revision = 0;
  }

  async #execute(operation: OperationRecord, timeoutMs: number): Promise<StepResult[]> {
    const store = this.#requireStore();
    const { kind, level, atRevision } = operation;
    if (
      DIRECT_KINDS.has(kind) ||
      operation.steps.some((one) => one.type === 'put' && one.lease !== undefined)
    ) {
      if (this.#direct === undefined) throw new Error(`client ${this.name} has no way past its store`);
      return this.#direct.carryOut(operation, timeoutMs);
    }
    const step = operation.steps[0]!;
    const reading = { level, timeoutMs, ...(atRevision === 0 ? {} : { revision: atRevision }) };
    if (step.type === 'get' && kind === 'get') {
      const entry = await store.getEntry(step.key, reading);
      return [{ type: 'get', entry: entry === undefined ? undefined : entrySeen(entry) }];
    }
    if (step.type === 'scan' && kind === 'scan') {
      const { start, end, reverse, limit } = step;
      const entries: EntrySeen[] = [];
      const options = { ...reading, start, end, reverse, ...(limit === 0 ? {} : { limit }) };
      if (step.atOnce) {
        const answer = await store.range(options);
        if (answer.more && answer.entries.length < limit)
          throw new KvError('REQUEST_TOO_LARGE', 'the range does not fit one response');
        return [{ type: 'scan', entries: answer.entries.map(entrySeen) }];
      }
      for await (const entry of store.scan(options)) entries.push(entrySeen(entry));
      return [{ type: 'scan', entries }];
    }
    if (step.type === 'put' && kind === 'put') {
      const { revision } = await store.put(step.key, valueBytes(step.value), {
        ttlMs: step.ttlMs || undefined,
        timeoutMs,
      });
      this.#checkRevision(operation, revision);
      return [{ type: 'put' }];
    }
    if (step.type === 'delete' && kind === 'delete') {
      const { revision, deleted } = await store.delete(step.key, { timeoutMs });
      this.#checkRevision(operation, revision);
      return [{ type: 'delete', deleted: deleted ? 1 : 0 }];
    }
    if (step.type === 'touch' && kind === 'touch') {
      return [{ type: 'touch', found: await store.touch(step.key, { ttlMs: step.ttlMs, timeoutMs }) }];
    }
    if (kind === 'batch') {
      const operations = operation.steps.map(batchStep);
      const { revision } = await store.batch(operations, { timeoutMs });
      this.#checkRevision(operation, revision);
      // Delete counts are only visible on the channel, which has already recorded them.
      return operation.results as StepResult[];
    }
    const { succeeded, revision, results } = await store.txn(
      {
        compare: operation.compares.map(txnCompare),
        then: operation.steps.map(txnStep),
        else: operation.elseSteps.map(txnStep),
      },
      { timeoutMs },
    );
    this.#checkRevision(operation, revision);
    operation.succeeded = succeeded;
    return results.map((result) => {
      if (result.type === 'range' || result.type === 'txn' || result.type === 'increment')
        throw new Error(`unexpected result of type ${result.type}`);
      if (result.type !== 'get') return result;
      return { type: 'get', entry: result.entry === undefined ? undefined : entrySeen(result.entry) };
    });
  }

  /** Checks that the Store returns the same revision as its channel. */
  #checkRevision(operation: OperationRecord, revision: number): void {
    if (operation.revision === revision) return;
    const error = new Error(`the store says revision ${revision}, its channel said ${operation.revision}`);
    this.#recorder.strangeErrors.push({ operation: `${operation.kind} ${operation.id}`, error });
    operation.revision = revision;
  }
}

/** Converts a range to watch options. Uses `key` for a single key, whose successor may be too long. */
function watchedRange(
  start: string,
  end: string | undefined,
): { key?: string; start?: string; end?: string } {
  if (end === `${start}\0`) return { key: start };
  return { ...(start === '' ? {} : { start }), ...(end === undefined ? {} : { end }) };
}

function eventSeen(event: WatchEvent): EventSeen {
  const { type, key, value, revision, createRevision, version, previous } = event;
  const token = value === undefined ? '' : tokenOf(value);
  const seen = { revision, key: keyText(key), type, value: token, createRevision, version };
  return previous === undefined ? seen : { ...seen, previousRevision: previous.modRevision };
}

function entrySeen(entry: KeyEntry): EntrySeen {
  const { key, value, createRevision, modRevision, version, expiresAtMs } = entry;
  return {
    key: keyText(key),
    value: tokenOf(value),
    createRevision,
    modRevision,
    version,
    expiresAtMs: expiresAtMs ?? 0,
  };
}

function txnCompare(compare: CompareStep): TxnCompare {
  return 'value' in compare ? { key: compare.key, value: valueBytes(compare.value) } : compare;
}

function txnStep(step: Step): TxnOperation {
  if (step.type === 'put')
    return { type: 'put', key: step.key, value: valueBytes(step.value), ttlMs: step.ttlMs || undefined };
  if (step.type === 'delete' || step.type === 'deleteRange' || step.type === 'get' || step.type === 'touch')
    return step;
  throw new Error(`a transaction of the Store has no ${step.type}`);
}

function batchStep(step: Step): BatchOperation {
  if (step.type === 'delete') return step;
  if (step.type !== 'put') throw new Error(`a batch of the Store has no ${step.type}`);
  return { type: 'put', key: step.key, value: valueBytes(step.value), ttlMs: step.ttlMs || undefined };
}
