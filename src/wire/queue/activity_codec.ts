/**
 * What the leader has seen of the queues in a range of stored keys (docs/reference/binary_protocol.md).
 *
 *     request  := start:bytes end:bytes
 *     response := hasLeader:bool count*report
 *     report   := prefix:bytes done:varint failed:varint waitingWorkers:varint (0 | 1 failure)
 *     failure  := id:string error:string atMs:varint
 */
import type { ByteReader, ByteWriter } from '../bytes/varint.ts';
import type { Range } from './job_keys.ts';

/** The attempts of one queue since the present leader was elected. */
export interface QueueReport {
  /** The stored prefix of the queue's keys. */
  readonly prefix: Uint8Array;
  /** Estimates the attempts that have ended in the last 60 seconds. */
  readonly lastMinute: { readonly done: number; readonly failed: number };
  readonly newestFailure?: { readonly id: string; readonly error: string; readonly atMs: number } | undefined;
  /** The calls that wait for a job now. Absent if there is none, or the leader runs release 0.8.0. */
  readonly waitingWorkers?: number | undefined;
}

export const writeActivityRange = (writer: ByteWriter, { start, end }: Range): void =>
  void writer.byteString(start).byteString(end);

export const readActivityRange = (reader: ByteReader): Range => ({
  start: Buffer.from(reader.byteString()),
  end: Buffer.from(reader.byteString()),
});

export function writeQueueReports(writer: ByteWriter, reports: readonly QueueReport[] | undefined): void {
  writer.bool(reports !== undefined).varint(reports?.length ?? 0);
  for (const { prefix, lastMinute, waitingWorkers = 0, newestFailure: failure } of reports ?? []) {
    writer.byteString(prefix).varint(lastMinute.done).varint(lastMinute.failed).varint(waitingWorkers);
    writer.bool(failure !== undefined);
    if (failure !== undefined)
      writer.string(failure.id).string(failure.error).varint(Math.floor(failure.atMs));
  }
}

/** @throws KvError PROTOCOL */
export function readQueueReports(reader: ByteReader): QueueReport[] | undefined {
  const hasLeader = reader.bool();
  const reports = Array.from({ length: reader.count(5) }, () => ({
    prefix: Buffer.from(reader.byteString()),
    lastMinute: { done: reader.varint(), failed: reader.varint() },
    waitingWorkers: reader.varint() || undefined,
    newestFailure: reader.bool()
      ? { id: reader.string(), error: reader.string(), atMs: reader.varint() }
      : undefined,
  }));
  return hasLeader ? reports : undefined;
}
