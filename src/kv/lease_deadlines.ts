/** A binary min-heap of leases' rows (model/lease_state.ts), by the time at which to check them next. */

const INITIAL_ENTRIES = 16;

export class LeaseDeadlines {
  private timesMs = new Float64Array(INITIAL_ENTRIES);
  private rows = new Uint32Array(INITIAL_ENTRIES);
  private length = 0;

  get heldBytes(): number {
    return this.timesMs.byteLength + this.rows.byteLength;
  }

  /** Infinite if the heap is empty. */
  get firstMs(): number {
    return this.length === 0 ? Number.POSITIVE_INFINITY : (this.timesMs[0] as number);
  }

  /** Replaces the entries with one for each of the first `count` rows. */
  reset(count: number, timeOf: (row: number) => number): void {
    this.length = 0;
    this.resize(Math.max(INITIAL_ENTRIES, count));
    for (let row = 0; row < count; row++) this.set(row, row, timeOf(row));
    this.length = count;
    for (let at = (count >> 1) - 1; at >= 0; at--) this.siftDown(at, at);
  }

  push(row: number, timeMs: number): void {
    if (this.length === this.rows.length) this.resize(2 * this.length);
    const { rows, timesMs } = this;
    let at = this.length++;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if ((timesMs[parent] as number) <= timeMs) break;
      this.set(at, rows[parent] as number, timesMs[parent] as number);
      at = parent;
    }
    this.set(at, row, timeMs);
  }

  /** Removes and returns the first row. REQUIRES: the heap is not empty. */
  pop(): number {
    const first = this.rows[0] as number;
    if (--this.length > 0) this.siftDown(0, this.length);
    return first;
  }

  /** Takes the entry at `source`, and sifts it down from `from`. */
  private siftDown(from: number, source: number): void {
    const { rows, timesMs, length } = this;
    const row = rows[source] as number;
    const timeMs = timesMs[source] as number;
    let at = from;
    for (let child = 2 * at + 1; child < length; child = 2 * at + 1) {
      if (child + 1 < length && (timesMs[child + 1] as number) < (timesMs[child] as number)) child++;
      if ((timesMs[child] as number) >= timeMs) break;
      this.set(at, rows[child] as number, timesMs[child] as number);
      at = child;
    }
    this.set(at, row, timeMs);
  }

  private set(at: number, row: number, timeMs: number): void {
    this.rows[at] = row;
    this.timesMs[at] = timeMs;
  }

  private resize(entries: number): void {
    const { rows, timesMs, length } = this;
    this.rows = new Uint32Array(entries);
    this.timesMs = new Float64Array(entries);
    this.rows.set(rows.subarray(0, length));
    this.timesMs.set(timesMs.subarray(0, length));
  }
}
