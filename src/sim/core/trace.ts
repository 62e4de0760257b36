/**
 * The trace of a simulation run: a running hash and, optionally, a list of events for the timeline.
 *
 * Invariants:
 * - The hash depends on the events, their order and their times, but not on whether they are recorded. The
 *   display `text` is not hashed.
 * - The list is bounded. Events beyond the bound only update the hash.
 */

/** What a `TraceEvent` records. */
export type TraceKind =
  | 'send'
  | 'deliver'
  | 'drop'
  | 'fault'
  | 'start'
  | 'crash'
  | 'role'
  | 'commit'
  | 'invoke'
  | 'ok'
  | 'fail'
  | 'info'
  | 'disk'
  | 'note'
  | 'violation';

/** The name of a timeline lane, such as 'node-1', 'client-2', 'faults' or 'world'. */
export type Lane = string;

/** One event of a recorded run, as `textTimeline` and `htmlTimeline` take it. */
export interface TraceEvent {
  /** Virtual time. */
  readonly atMs: number;
  /** The event's position in the run, from 0. */
  readonly seq: number;
  readonly lane: Lane;
  readonly kind: TraceKind;
  readonly label: string;
  readonly to?: Lane;
  /** Pairs a send with its delivery or its loss. */
  readonly id?: number;
}

const MAX_EVENTS = 2_000_000;

export class Trace {
  readonly recording: boolean;
  readonly events: TraceEvent[] = [];
  #low = 0x811c9dc5;
  #high = 0x2545f491;
  #count = 0;
  #nowMs: () => number;
  readonly #scratch = new Float64Array(1);
  readonly #words = new Int32Array(this.#scratch.buffer);

  constructor(recording: boolean, nowMs: () => number) {
    this.recording = recording;
    this.#nowMs = nowMs;
  }

  /** The number of events added, whether or not they were recorded. */
  get count(): number {
    return this.#count;
  }

  /** 16 hexadecimal digits. */
  get hash(): string {
    const hex = (word: number): string => (word >>> 0).toString(16).padStart(8, '0');
    return hex(this.#high) + hex(this.#low);
  }

  /**
   * Adds an event to the trace.
   * @param label Hashed. Frequent events should use a small set of constant labels.
   * @param value Hashed. A size, checksum or index.
   * @param text Replaces the label in the recorded event. Not hashed.
   */
  add(kind: TraceKind, lane: Lane, label: string, value = 0, to?: Lane, id = 0, text?: string): void {
    const nowMs = this.#nowMs();
    this.mixNumber(nowMs);
    this.#mixText(kind);
    this.#mixText(lane);
    this.#mixText(label);
    this.mixNumber(value);
    if (to !== undefined) this.#mixText(to);
    if (id !== 0) this.#mix(id);
    const seq = this.#count++;
    if (!this.recording || this.events.length >= MAX_EVENTS) return;
    this.events.push({
      atMs: nowMs,
      seq,
      lane,
      kind,
      label: text ?? label,
      ...(to === undefined ? {} : { to }),
      ...(id === 0 ? {} : { id }),
    });
  }

  /** Mixes a number into the hash without recording an event. */
  mixNumber(value: number): void {
    this.#scratch[0] = value;
    this.#mix(this.#words[0]!);
    this.#mix(this.#words[1]!);
  }

  #mixText(text: string): void {
    let hash = text.length;
    for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
    this.#mix(hash);
  }

  /**
   * Updates two hash words with different multipliers. Each is shifted or rotated, so that high bits affect
   * low bits.
   */
  #mix(word: number): void {
    const low = Math.imul(this.#low ^ word, 0x9e3779b1);
    this.#low = low ^ (low >>> 15);
    const high = Math.imul(this.#high ^ word, 0x85ebca77);
    this.#high = (high << 13) ^ (high >>> 19) ^ this.#low;
  }
}
