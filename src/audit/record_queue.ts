/**
 * Records that wait for the disk.
 *
 * Invariants: they weigh at most `maxBytes`; what finds no room is left out and counted by its operation, and a record that says so takes its place as soon as there is room again, before anything
 * that came later.
 */

export interface WaitingRecord {
  /** Wall clock. */
  readonly timeMs: number;
  /** JSON without its braces. */
  readonly fields: string;
}

/** What an object, its strings and the parts that they are made of take beside the characters. */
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

  /** `event`: what became of the calls. */
  fields(event: 'omitted' | 'refused'): string {
    const calls = [...this.#calls.values()].reduce((sum, count) => sum + count, 0);
    const times = `"from":"${new Date(this.fromMs).toISOString()}","to":"${new Date(this.toMs).toISOString()}"`;
    return `"event":"${event}","calls":${calls},${times},"operations":${JSON.stringify(Object.fromEntries(this.#calls))}`;
  }
}

export class RecordQueue {
  readonly #maxBytes: number;
  #records: WaitingRecord[] = [];
  #at = 0;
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
    return this.#at === this.#records.length && this.#omitted === undefined && this.#refused === undefined;
  }

  /** False: there is no room, and the record is left out. */
  add(operation: string, record: WaitingRecord): boolean {
    const weight = weightOf(record);
    if (this.#bytes + weight > this.#maxBytes) {
      this.#omitted ??= new Gap(record.timeMs);
      this.#omitted.count(operation, record.timeMs);
      return false;
    }
    this.#sayGaps(record.timeMs);
    // A text is made of many parts; looking at it joins them, which halves what the record costs while it waits.
    record.fields.charCodeAt(0);
    this.#records.push(record);
    this.#bytes += weight;
    return true;
  }

  /** A call was rejected because it could not be recorded. */
  refused(operation: string, nowMs: number): void {
    this.#refused ??= new Gap(nowMs);
    this.#refused.count(operation, nowMs);
  }

  /** The next records, of about so many characters at most. */
  take(characters: number, nowMs: number): WaitingRecord[] {
    if (this.#at === this.#records.length) this.#sayGaps(nowMs);
    const taken: WaitingRecord[] = [];
    for (let left = characters; left > 0 && this.#at < this.#records.length; this.#at++) {
      const record = this.#records[this.#at]!;
      taken.push(record);
      left -= record.fields.length;
      this.#bytes -= weightOf(record);
    }
    // Whole arrays are moved seldom, however long the queue is.
    if (this.#at > 1_000 && this.#at * 2 > this.#records.length) {
      this.#records = this.#records.slice(this.#at);
      this.#at = 0;
    } else if (this.#at === this.#records.length) {
      this.#records = [];
      this.#at = 0;
    }
    return taken;
  }

  /** Two records at most, whatever there is room for. */
  #sayGaps(nowMs: number): void {
    if (this.#omitted === undefined && this.#refused === undefined) return;
    const gaps = [this.#omitted?.fields('omitted'), this.#refused?.fields('refused')];
    this.#omitted = undefined;
    this.#refused = undefined;
    for (const fields of gaps) {
      if (fields === undefined) continue;
      const record = { timeMs: nowMs, fields };
      this.#records.push(record);
      this.#bytes += weightOf(record);
    }
  }
}

const weightOf = ({ fields }: WaitingRecord): number => fields.length + RECORD_OVERHEAD_BYTES;
