/**
 * Renders a recorded run as text. Significant events get one line each, and routine events are folded into
 * counts. The events just before the violation are shown in full.
 *
 *     line := atMs, lane, what        "    412.118  node-2    role leader in term 3"
 *
 * Invariants:
 * - Lines are in event order and limited to `maxLines`. Omitted lines are counted.
 * - The same events and options produce the same text.
 * - Control characters in keys and values are escaped.
 */

import type { Lane, TraceEvent } from '../../../../src/sim/core/trace.ts';
import type { MessageKind } from '../../../../src/sim/machines/frame_text.ts';
import { type TimelineCall, type TimelineMessage, timelineOf } from './timeline.ts';

/** The options of `textTimeline`. */
export interface TextTimelineOptions {
  /** Lines to print before the events. */
  readonly header?: readonly string[] | undefined;
  /** Only events of these lanes, and messages to or from them. Default: all. */
  readonly lanes?: readonly Lane[] | undefined;
  /** Virtual time of the first and last event shown. */
  readonly fromMs?: number | undefined;
  readonly toMs?: number | undefined;
  /** Maximum number of event lines. Default: 2,000. */
  readonly maxLines?: number | undefined;
  /** Number of events before the violation (or the end) that are never folded. Default: 200. */
  readonly contextEvents?: number | undefined;
  /** The failure to print after the events. */
  readonly failure?:
    | { readonly invariant: string; readonly message: string; readonly atMs: number }
    | undefined;
}

const DEFAULT_MAX_LINES = 2_000;
const DEFAULT_CONTEXT_EVENTS = 200;
const MAX_TEXT_LENGTH = 300;
const MAX_VERDICT_LINES = 40;
/** A message or response that takes at least this long gets an extra line when it arrives. */
const LATE_MS = 20;
/** Minimum number of folded events for a summary line. */
const MIN_FOLD = 10;
const MAX_CALLS_PER_FOLD = 10;
/** Fraction of the lines taken from the start of the run when the output is truncated. */
const HEAD_SHARE = 0.25;

/** Returns the timeline as newline-terminated lines. */
export function textTimeline(events: readonly TraceEvent[], options: TextTimelineOptions = {}): string {
  const writer = new Writer(events, options);
  const lines = truncateLines(writer.lines(), options.maxLines ?? DEFAULT_MAX_LINES);
  const header = (options.header ?? []).map((line) => sanitizeLine(line, 2_000));
  return `${[...header, ...lines, ...writer.verdict()].join('\n')}\n`;
}

function truncateLines(lines: readonly string[], maxLines: number): readonly string[] {
  if (lines.length <= maxLines) return lines;
  const head = Math.floor((maxLines - 1) * HEAD_SHARE);
  const tail = Math.max(0, maxLines - 1 - head);
  const gap = `… ${lines.length - head - tail} lines left out …`;
  return [...lines.slice(0, head), gap, ...lines.slice(lines.length - tail)];
}

/** Counts of the events folded since the last summary line. */
interface Fold {
  messages: number;
  disk: number;
  kinds: Map<MessageKind, number>;
}

class Writer {
  readonly #events: readonly TraceEvent[];
  readonly #options: TextTimelineOptions;
  readonly #messages = new Map<number, TimelineMessage[]>();
  readonly #calls = new Map<number, TimelineCall>();
  readonly #nameWidth: number;
  readonly #lines: string[] = [];
  #lateMessages: Map<string, TimelineMessage> | undefined;
  #lateAnswers: Set<string> | undefined;
  #callsInFold = 0;
  #fold: Fold = { messages: 0, disk: 0, kinds: new Map() };

  constructor(events: readonly TraceEvent[], options: TextTimelineOptions) {
    const { lanes: wanted, fromMs = -Infinity, toMs = Infinity } = options;
    const timeline = timelineOf(events);
    this.#options = options;
    this.#events = events.filter(
      ({ lane, to, atMs }) =>
        atMs >= fromMs &&
        atMs <= toMs &&
        (wanted === undefined || wanted.includes(lane) || (to !== undefined && wanted.includes(to))),
    );
    for (const message of timeline.messages) {
      const others = this.#messages.get(message.seq);
      if (others === undefined) this.#messages.set(message.seq, [message]);
      else others.push(message);
    }
    for (const call of timeline.calls) this.#calls.set(call.seq, call);
    this.#nameWidth = timeline.lanes.reduce((width, { name }) => Math.max(width, name.length), 8);
  }

  lines(): readonly string[] {
    const { contextEvents = DEFAULT_CONTEXT_EVENTS } = this.#options;
    const events = this.#events;
    const ends = events.findIndex(({ kind }) => kind === 'violation');
    const contextEnds = ends < 0 ? events.length : ends;
    const contextBegins = Math.max(0, contextEnds - contextEvents);
    events.forEach((event, at) => {
      if (at === contextBegins) this.#flushFold(1);
      this.#addEvent(event, at >= contextBegins && at <= contextEnds);
    });
    this.#flushFold(1);
    return this.#lines;
  }

  /** Returns the closing lines that describe the violation. */
  verdict(): string[] {
    const { failure } = this.#options;
    if (failure === undefined) return [];
    const { invariant, message, atMs } = failure;
    const messageLines = message.split('\n').slice(0, MAX_VERDICT_LINES);
    const title = `VIOLATION of ${sanitizeLine(invariant, MAX_TEXT_LENGTH)} at ${atMs.toFixed(3)} ms:`;
    return ['', title, ...messageLines.map((line) => sanitizeLine(line, 2_000))];
  }

  #addEvent(event: TraceEvent, inDetail: boolean): void {
    const { kind, label, to } = event;
    switch (kind) {
      case 'send':
        return this.#onSend(event, inDetail);
      case 'deliver':
      case 'drop':
        return this.#onArrival(event);
      case 'disk':
        if (inDetail) this.#line(event, `disk ${label}`);
        else this.#fold.disk++;
        return;
      case 'invoke':
        return this.#onInvoke(event, inDetail);
      case 'ok':
      case 'fail':
      case 'info':
        return this.#onResponse(event);
      case 'fault':
        if (to === undefined) return this.#line(event, `FAULT ${label}`);
        return this.#line(
          event,
          label.startsWith('{') ? `FAULT link to ${to}: ${label}` : `FAULT ${label} (${to})`,
        );
      case 'crash':
        return this.#line(event, `CRASH ${label}`);
      case 'start':
        return this.#line(event, 'starts');
      case 'violation':
        return this.#line(event, `VIOLATION ${label}`);
      default:
        return this.#line(event, `${kind} ${label}`);
    }
  }

  #onSend(event: TraceEvent, inDetail: boolean): void {
    const deliveries = this.#messages.get(event.seq) ?? [];
    const [first] = deliveries;
    if (first === undefined) return;
    const matters = first.kind === 'vote' || first.kind === 'other';
    if (!inDetail && !matters) {
      const { kinds } = this.#fold;
      this.#fold.messages++;
      kinds.set(first.kind, (kinds.get(first.kind) ?? 0) + 1);
      return;
    }
    this.#line(event, `-> ${event.to}  ${event.label}  [${deliveries.map(describeDelivery).join(', ')}]`);
  }

  /** Prints the arrival of a late message. Other messages are printed only when sent. */
  #onArrival(event: TraceEvent): void {
    if (event.kind !== 'deliver' || event.id === undefined) return;
    const message = this.#lateMessage(event);
    if (message === undefined) return;
    const afterMs = event.atMs - message.sentMs;
    this.#line(event, `<- ${event.to}  ${message.text}  [after ${afterMs.toFixed(1)} ms]`);
  }

  #lateMessage({ lane, atMs, to }: TraceEvent): TimelineMessage | undefined {
    if (this.#lateMessages === undefined) {
      this.#lateMessages = new Map();
      for (const deliveries of this.#messages.values()) {
        for (const message of deliveries) {
          const { from, to: target, sentMs, endMs } = message;
          if (endMs === undefined || message.fate === 'lost' || endMs - sentMs < LATE_MS) continue;
          this.#lateMessages.set(`${from}>${target}@${endMs}`, message);
        }
      }
    }
    return this.#lateMessages.get(`${to}>${lane}@${atMs}`);
  }

  #onInvoke(event: TraceEvent, inDetail: boolean): void {
    const call = this.#calls.get(event.seq);
    if (call === undefined) return this.#line(event, event.label);
    if (call.toMs === undefined) return this.#line(event, `${event.label}  [never answered]`);
    const tookMs = call.toMs - call.fromMs;
    const isFast = tookMs < LATE_MS;
    const answer = answerOf(call.text, event.label);
    const outcome = answer === '' ? call.outcome : `${call.outcome}: ${answer}`;
    const text = `${event.label}  [${isFast ? `${outcome}, ` : ''}after ${tookMs.toFixed(1)} ms]`;
    // A fold may span a limited number of fast, successful calls.
    if (isFast && call.outcome === 'ok' && !inDetail && ++this.#callsInFold < MAX_CALLS_PER_FOLD)
      this.#write(event, text);
    else this.#line(event, text);
  }

  #onResponse(event: TraceEvent): void {
    const { id, lane, kind, label } = event;
    this.#lateAnswers ??= new Set(
      [...this.#calls.values()]
        .filter(({ fromMs, toMs }) => toMs !== undefined && toMs - fromMs >= LATE_MS)
        .map((call) => `${call.lane}@${call.toMs}`),
    );
    if (id !== undefined && !this.#lateAnswers.has(`${lane}@${event.atMs}`)) return;
    this.#line(event, `${kind}: ${label}`);
  }

  #line(event: TraceEvent, text: string): void {
    this.#flushFold(MIN_FOLD);
    this.#write(event, text);
  }

  #write({ atMs, lane }: TraceEvent, text: string): void {
    const time = atMs.toFixed(3).padStart(12);
    this.#lines.push(
      `${time}  ${sanitizeLine(lane, 40).padEnd(this.#nameWidth)}  ${sanitizeLine(text, MAX_TEXT_LENGTH)}`,
    );
  }

  /** Prints a summary line once the number of folded events reaches `minEvents`. */
  #flushFold(minEvents: number): void {
    this.#callsInFold = 0;
    const { messages, disk, kinds } = this.#fold;
    if (messages + disk < minEvents) return;
    const parts: string[] = [];
    if (messages > 0) {
      const detail = [...kinds].map(([kind, count]) => `${count} ${kind}`).join(', ');
      parts.push(`${messages} ${messages === 1 ? 'message' : 'messages'} (${detail})`);
    }
    if (disk > 0) parts.push(`${disk} disk ${disk === 1 ? 'operation' : 'operations'}`);
    this.#lines.push(`${' '.repeat(12)}  ${'…'.padEnd(this.#nameWidth)}  ${parts.join(', ')}`);
    this.#fold = { messages: 0, disk: 0, kinds: new Map() };
  }
}

function describeDelivery({ fate, sentMs, endMs }: TimelineMessage): string {
  if (fate === 'lost') return 'lost';
  if (endMs === undefined) return 'never arrives';
  return `${fate === 'repeated' ? 'again ' : ''}after ${(endMs - sentMs).toFixed(1)} ms`;
}

/** Strips the call's description from the start of its response text. */
function answerOf(text: string, call: string): string {
  if (text === call) return '';
  return text.startsWith(`${call}: `) ? text.slice(call.length + 2) : text;
}

/** Escapes control characters and truncates the text, so that it prints safely on one line. */
function sanitizeLine(text: string, maxLength: number): string {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: these are what must not get out
  const plain = text.replace(/[\u0000-\u001f\u007f-\u009f\u2028-\u202e\u2066-\u2069]/g, (character) => {
    return `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  });
  return plain.length <= maxLength ? plain : `${plain.slice(0, maxLength - 1)}…`;
}
