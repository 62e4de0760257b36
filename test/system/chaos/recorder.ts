/**
 * Records the requests and responses of a round's clients.
 *
 * Each value is unique and encodes its length, which exposes corruption or truncation. Timestamps use the
 * monotonic clock, anchored to wall time at the start of the round so that they are comparable with TTLs. An
 * operation's interval starts before the request is sent and ends after the response arrives, so it is never
 * too short.
 */
import type { KeyEntry } from '../../../src/client/types/store_types.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import type { EntrySeen, OperationRecord, WatcherRecord } from '../../sim/harness/events/observations.ts';

type Invocation = Pick<OperationRecord, 'client' | 'kind'> &
  Partial<
    Pick<OperationRecord, 'compares' | 'steps' | 'elseSteps' | 'level' | 'atRevision' | 'seenRevision'>
  >;
type Completion = Pick<OperationRecord, 'revision' | 'results'> & Partial<Pick<OperationRecord, 'succeeded'>>;

/** Error codes that injected faults can cause. They do not indicate a bug. */
const EXPECTED_CODES = new Set(['CANCELLED', 'CLOSED', 'SESSION_EXPIRED', 'COMPACTED', 'FUTURE_REVISION']);

export class Recorder {
  readonly operations: OperationRecord[] = [];
  readonly watchers: WatcherRecord[] = [];
  readonly failures: string[] = [];
  /** Wall time minus monotonic time at the start of the round. */
  readonly #wallOffsetMs = Date.now() - performance.now();
  #valueCount = 0;

  /** Returns monotonic milliseconds, anchored to wall time at the start of the round. */
  now(): number {
    return this.#wallOffsetMs + performance.now();
  }

  /** Returns a unique value padded to `sizeBytes`. */
  value(sizeBytes: number): { readonly name: string; readonly text: string } {
    const text = `v${++this.#valueCount}/${sizeBytes}/`;
    return { name: text, text: text.padEnd(sizeBytes, '.') };
  }

  begin(asked: Invocation): OperationRecord {
    const operation: OperationRecord = {
      id: this.operations.length,
      invokedMs: this.now(),
      settledMs: Number.POSITIVE_INFINITY,
      outcome: 'info',
      errorCode: undefined,
      revision: 0,
      writeIds: [],
      compares: [],
      steps: [],
      elseSteps: [],
      succeeded: true,
      results: [],
      level: 'linearizable',
      atRevision: 0,
      seenRevision: 0,
      ...asked,
    };
    this.operations.push(operation);
    return operation;
  }

  ok(operation: OperationRecord, told: Completion): void {
    operation.settledMs = this.now();
    operation.outcome = 'ok';
    operation.revision = told.revision;
    operation.results = told.results;
    operation.succeeded = told.succeeded ?? true;
  }

  /** Records a failed operation. An error that no injected fault explains also fails the round. */
  failed(operation: OperationRecord, error: unknown): void {
    operation.settledMs = this.now();
    if (!(error instanceof KvError)) {
      this.failures.push(
        `${operation.client}: a call failed with ${error instanceof Error ? error.stack : error}`,
      );
      return;
    }
    operation.errorCode = error.code;
    operation.outcome = error.maybeApplied ? 'info' : 'fail';
    if (!error.retryable && !EXPECTED_CODES.has(error.code))
      this.failures.push(
        `${operation.client}: ${operation.kind} failed with ${error.code}: ${error.message}`,
      );
  }

  entry({ key, value, createRevision, modRevision, version, expiresAtMs }: KeyEntry): EntrySeen {
    const name = this.name(value);
    return {
      key: Buffer.from(key).toString(),
      value: name,
      createRevision,
      modRevision,
      version,
      expiresAtMs: expiresAtMs ?? 0,
    };
  }

  /** Returns the name of a value, without its padding. Records a failure if the value is corrupt. */
  name(value: Uint8Array | string): string {
    const text = typeof value === 'string' ? value : Buffer.from(value).toString();
    const match = /^(v\d+\/(\d+)\/)(\.*)$/.exec(text);
    if (match !== null && text.length === Math.max(Number(match[2]), match[1]!.length)) return match[1]!;
    this.failures.push(`a value is not as it was put: ${text.length} bytes, ${text.slice(0, 100)}`);
    return text.slice(0, 100);
  }
}
