/** What the leader has seen of the queues in a range of stored keys (docs/reference/binary_protocol.md). */
import {
  afterRead,
  bool,
  byteString,
  list,
  mapped,
  optional,
  string,
  struct,
  tuple,
  varint,
} from '../../wire/bytes/layout.ts';
import type { Range } from './job_keys.ts';

/** The attempts of one queue since the present leader was elected. */
export interface QueueReport {
  /** The stored prefix of the queue's keys. */
  readonly prefix: Uint8Array;
  /** Estimates the attempts that have ended in the last 60 seconds. */
  readonly lastMinute: { readonly done: number; readonly failed: number };
  readonly newestFailure?: { readonly id: string; readonly error: string; readonly atMs: number } | undefined;
  /** The calls that wait for a job now. Absent if there is none. */
  readonly waitingWorkers?: number | undefined;
}

const buffer = afterRead(byteString, (view) => Buffer.from(view));
export const ACTIVITY_RANGE = struct<Range>({ start: buffer, end: buffer });

const REPORT = struct<QueueReport>({
  prefix: buffer,
  lastMinute: struct({ done: varint, failed: varint }),
  waitingWorkers: mapped(
    varint,
    (count) => count || undefined,
    (count) => count ?? 0,
  ),
  newestFailure: optional(struct({ id: string, error: string, atMs: mapped(varint, Number, Math.floor) })),
});
/** Undefined means that there is no leader. */
export const QUEUE_REPORTS = mapped(
  tuple(bool, list(REPORT)),
  ([hasLeader, reports]) => (hasLeader ? reports : undefined),
  (reports): [boolean, QueueReport[]] => [reports !== undefined, reports ?? []],
);
