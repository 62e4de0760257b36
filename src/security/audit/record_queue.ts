/**
 * A bounded queue of audit records that are not yet written.
 *
 * Invariants:
 * - Queued records use at most `maxBytes`.
 * - Records that do not fit are dropped and counted by operation.
 * - As soon as space is free, a record with those counts is queued ahead of any later record.
 */

export interface QueuedRecord {
  /** Wall-clock time. */
  readonly timeMs: number;
  /** A JSON object without its braces. */
  readonly fields: string;
}

/** Estimated heap overhead of a record object and its strings, excluding the characters. */
const RECORD_OVERHEAD_BYTES = 512;

class Gap {
  readonly fromMs: number;
  toMs: number;
  readonly #calls = new Map<string, number>();

  constructor(nowMs: number) {
    this.fromMs = nowMs;
    this.toMs = nowMs;
  }

  count(operation: string, nowMs: number): void {
    this.#calls.set(operation, (this.#calls.get(operation) ?? 0) + 1);
    this.toMs = nowMs;
  }

  /** Formats the summary record. `event` says whether the calls went unrecorded or were rejected. */
  fields(event: 'omitted' | 'refused'): string {
    const calls = [...this.#calls.values()].reduce((sum, count) => sum + count, 0);
    const times = `"from":"${new Date(this.fromMs).toISOString()}","to":"${new Date(this.toMs).toISOString()}"`;
    return `"event":"${event}","calls":${calls},${times},"operations":${JSON.stringify(Object.fromEntries(this.#calls))}`;
  }
}

export class RecordQueue {
  readonly #maxBytes: number;
  #records: QueuedRecord[] = [];
  #readIndex = 0;
  #bytes = 0;
  #omitted: Gap | undefined;
  #refused: Gap | undefined;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  get bytes(): number {
    return this.#bytes;
  }

  get isEmpty(): boolean {
    return (
      this.#readIndex === this.#records.length && this.#omitted === undefined && this.#refused === undefined
    );
  }

  /** Returns false if the queue is full and the record is dropped. */
  add(operation: string, record: QueuedRecord): boolean {
    const weight = estimateBytes(record);
    if (this.#bytes + weight > this.#maxBytes) {
      this.#omitted ??= new Gap(record.timeMs);
      this.#omitted.count(operation, record.timeMs);
      return false;
    }
    this.#enqueueGapRecords(record.timeMs);
    // Reading a character makes V8 flatten the concatenated string, which halves the queued record's memory.
    record.fields.charCodeAt(0);
    this.#records.push(record);
    this.#bytes += weight;
    return true;
  }

  /** Counts a call that was rejected because it could not be recorded. */
  refused(operation: string, nowMs: number): void {
    this.#refused ??= new Gap(nowMs);
    this.#refused.count(operation, nowMs);
  }

  /** Dequeues records until their total length reaches `characters`. */
  take(characters: number, nowMs: number): QueuedRecord[] {
    if (this.#readIndex === this.#records.length) this.#enqueueGapRecords(nowMs);
    const taken: QueuedRecord[] = [];
    for (let left = characters; left > 0 && this.#readIndex < this.#records.length; this.#readIndex++) {
      const record = this.#records[this.#readIndex]!;
      taken.push(record);
      left -= record.fields.length;
      this.#bytes -= estimateBytes(record);
    }
    // Compact the array only rarely, to amortize the copy.
    if (this.#readIndex > 1_000 && this.#readIndex * 2 > this.#records.length) {
      this.#records = this.#records.slice(this.#readIndex);
      this.#readIndex = 0;
    } else if (this.#readIndex === this.#records.length) {
      this.#records = [];
      this.#readIndex = 0;
    }
    return taken;
  }

  /**
   * Queues the summaries of dropped and rejected calls. These are at most two records, so they bypass the
   * size limit.
   */
  #enqueueGapRecords(nowMs: number): void {
    if (this.#omitted === undefined && this.#refused === undefined) return;
    const gaps = [this.#omitted?.fields('omitted'), this.#refused?.fields('refused')];
    this.#omitted = undefined;
    this.#refused = undefined;
    for (const fields of gaps) {
      if (fields === undefined) continue;
      const record = { timeMs: nowMs, fields };
      this.#records.push(record);
      this.#bytes += estimateBytes(record);
    }
  }
}

const estimateBytes = ({ fields }: QueuedRecord): number => fields.length + RECORD_OVERHEAD_BYTES;
