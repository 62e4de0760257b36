/**
 * Builds a timeline from trace events: messages and their delivery, calls and their outcomes, node states
 * over time, and blocked links. The text and HTML views render it.
 *
 * Invariants:
 * - Building has no side effects.
 * - Every send yields one message, plus one for each duplicate delivery.
 * - Spans on one lane do not overlap.
 * - Any event list is accepted, even if truncated at either end.
 */

import type { Lane, TraceEvent } from '../../../../src/sim/core/trace.ts';
import { type MessageKind, messageKindOf } from '../../../../src/sim/machines/frame_text.ts';
import { type CutSpan, LinkHistory } from './timeline_links.ts';

type LaneKind = 'faults' | 'node' | 'client' | 'world';

type DeliveryStatus = 'delivered' | 'repeated' | 'lost' | 'under way';

export interface TimelineMessage {
  /** Sequence number of the send event. */
  readonly seq: number;
  readonly from: Lane;
  readonly to: Lane;
  readonly sentMs: number;
  /** When the message arrived or was lost. Undefined if it is still in flight. */
  readonly endMs: number | undefined;
  readonly fate: DeliveryStatus;
  readonly kind: MessageKind;
  readonly text: string;
}

export interface TimelineCall {
  readonly seq: number;
  readonly lane: Lane;
  readonly fromMs: number;
  /** Undefined if the call never got a response. */
  readonly toMs: number | undefined;
  readonly outcome: 'ok' | 'fail' | 'info' | 'open';
  readonly text: string;
}

/** `down` means no process. `starting` means that the process has not logged a role yet. */
export type NodeState = 'down' | 'starting' | 'follower' | 'preCandidate' | 'candidate' | 'leader' | 'paused';

interface NodeSpan {
  readonly lane: Lane;
  readonly fromMs: number;
  readonly toMs: number;
  readonly state: NodeState;
  readonly text: string;
}

/** A fault with a beginning and an end. */
interface FaultSpan {
  readonly lane: Lane;
  readonly fromMs: number;
  readonly toMs: number;
  readonly text: string;
}

/** An instantaneous event on a lane. */
export interface Mark {
  readonly seq: number;
  readonly lane: Lane;
  readonly atMs: number;
  readonly kind: 'fault' | 'start' | 'crash' | 'role' | 'commit' | 'invoke' | 'disk' | 'note' | 'violation';
  readonly text: string;
}

export interface Timeline {
  readonly lanes: readonly { readonly name: Lane; readonly kind: LaneKind }[];
  readonly beginMs: number;
  readonly endMs: number;
  readonly messages: readonly TimelineMessage[];
  readonly calls: readonly TimelineCall[];
  readonly spans: readonly NodeSpan[];
  readonly cuts: readonly CutSpan[];
  readonly faults: readonly FaultSpan[];
  readonly marks: readonly Mark[];
}

const FAULT_END_PREFIX = 'end of ';
const ROLES: ReadonlyMap<string, NodeState> = new Map<string, NodeState>([
  ['follower', 'follower'],
  ['preCandidate', 'preCandidate'],
  ['candidate', 'candidate'],
  ['leader', 'leader'],
]);

/** Builds the timeline of a recorded run. */
export function timelineOf(events: readonly TraceEvent[]): Timeline {
  const builder = new TimelineBuilder(events.at(-1)?.atMs ?? 0);
  for (const event of events) builder.add(event);
  return builder.finish(events[0]?.atMs ?? 0);
}

/** Classifies a lane by its name. */
function laneKindOf(lane: Lane): LaneKind {
  if (lane === 'faults') return 'faults';
  if (/^node-\d+$/.test(lane)) return 'node';
  return lane === 'world' ? 'world' : 'client';
}

const KIND_ORDER: readonly LaneKind[] = ['faults', 'node', 'client', 'world'];

function compareLanes(a: Lane, b: Lane): number {
  const byKind = KIND_ORDER.indexOf(laneKindOf(a)) - KIND_ORDER.indexOf(laneKindOf(b));
  if (byKind !== 0) return byKind;
  const [, nameA = '', numberA = '0'] = /^(.*?)(\d{0,15})$/s.exec(a) ?? [];
  const [, nameB = '', numberB = '0'] = /^(.*?)(\d{0,15})$/s.exec(b) ?? [];
  if (nameA !== nameB) return nameA < nameB ? -1 : 1;
  return Number(numberA) - Number(numberB);
}

/** A node's state as of the last event processed. */
interface CurrentNodeState {
  state: NodeState;
  text: string;
  paused: boolean;
  sinceMs: number;
}

interface OpenCall {
  readonly seq: number;
  readonly fromMs: number;
  readonly text: string;
}

class TimelineBuilder {
  readonly #endMs: number;
  /** The time at which each lane first appears. */
  readonly #lanes = new Map<Lane, number>();
  readonly #messages: TimelineMessage[] = [];
  readonly #sent = new Map<string, TraceEvent>();
  /** Keys of the messages that were delivered or lost. */
  readonly #settledSends = new Set<string>();
  readonly #calls: TimelineCall[] = [];
  readonly #openCalls = new Map<string, OpenCall & { readonly lane: Lane }>();
  readonly #nodes = new Map<Lane, CurrentNodeState>();
  readonly #spans: NodeSpan[] = [];
  readonly #links = new LinkHistory();
  readonly #faults: FaultSpan[] = [];
  readonly #openFaults: TraceEvent[] = [];
  readonly #marks: Mark[] = [];

  constructor(endMs: number) {
    this.#endMs = endMs;
  }

  add(event: TraceEvent): void {
    const { lane, to, atMs } = event;
    if (!this.#lanes.has(lane)) this.#lanes.set(lane, atMs);
    if (to !== undefined && !this.#lanes.has(to)) this.#lanes.set(to, atMs);
    switch (event.kind) {
      case 'send':
        this.#sent.set(`${event.lane}>${event.to}#${event.id}`, event);
        return;
      case 'deliver':
        return this.#arrived(`${event.to}>${event.lane}#${event.id}`, event, 'delivered');
      case 'drop':
        return this.#arrived(`${event.lane}>${event.to}#${event.id}`, event, 'lost');
      case 'invoke':
        if (event.id === undefined) return this.#mark(event, event.kind);
        this.#openCall(event, event.id);
        return;
      case 'ok':
      case 'fail':
      case 'info':
        return this.#closeCall(event, event.kind);
      case 'fault':
        return this.#fault(event);
      default:
        this.#node(event);
        this.#mark(event, event.kind);
    }
  }

  #mark({ seq, lane, atMs, label }: TraceEvent, kind: Mark['kind'], text = label): void {
    this.#marks.push({ seq, lane, atMs, kind, text });
  }

  #arrived(key: string, event: TraceEvent, fate: 'delivered' | 'lost'): void {
    const send = this.#sent.get(key);
    // The message was sent before the trace starts.
    if (send === undefined) return;
    const again = fate === 'delivered' && this.#settledSends.has(key);
    this.#settledSends.add(key);
    this.#message(send, event.atMs, again ? 'repeated' : fate);
  }

  #message(send: TraceEvent, endMs: number | undefined, fate: DeliveryStatus): void {
    const { seq, lane, to = lane, atMs, label } = send;
    const kind = messageKindOf(label);
    this.#messages.push({ seq, from: lane, to, sentMs: atMs, endMs, fate, kind, text: label });
  }

  #openCall({ seq, lane, atMs, label }: TraceEvent, id: number): void {
    const key = `${lane}#${id}`;
    this.#closeUnanswered(key);
    this.#openCalls.set(key, { seq, lane, fromMs: atMs, text: label });
  }

  /**
   * Records an open call as unanswered. Call IDs can repeat, because a restarted client counts from 1 again.
   */
  #closeUnanswered(key: string): void {
    const open = this.#openCalls.get(key);
    if (open === undefined) return;
    this.#openCalls.delete(key);
    this.#calls.push({ ...open, toMs: undefined, outcome: 'open' });
  }

  #closeCall(event: TraceEvent, outcome: 'ok' | 'fail' | 'info'): void {
    const key = `${event.lane}#${event.id}`;
    const open = this.#openCalls.get(key);
    if (open === undefined) return;
    this.#openCalls.delete(key);
    this.#calls.push({ ...open, toMs: event.atMs, outcome, text: event.label });
  }

  #fault(event: TraceEvent): void {
    const { lane, to, label, atMs } = event;
    if (to !== undefined && label.startsWith('{') && this.#links.set(lane, to, label, atMs)) return;
    if (label === 'heal') this.#links.heal(atMs);
    if (label === 'pause' || label === 'resume') this.#pause(lane, label === 'pause', atMs);
    if (label.startsWith(FAULT_END_PREFIX)) {
      const kind = label.slice(FAULT_END_PREFIX.length);
      const at = this.#openFaults.findIndex((open) => firstWord(open.label) === kind);
      const [open] = at < 0 ? [] : this.#openFaults.splice(at, 1);
      if (open === undefined) return;
      this.#faults.push({ lane: open.lane, fromMs: open.atMs, toMs: atMs, text: open.label });
      return;
    }
    this.#openFaults.push(event);
    this.#mark(event, 'fault', to === undefined ? label : `${label} (${to})`);
  }

  #node({ kind, lane, label, atMs }: TraceEvent): void {
    if (laneKindOf(lane) !== 'node') return;
    if (kind === 'start') this.#setState(lane, 'starting', 'starting', atMs);
    else if (kind === 'crash') this.#setState(lane, 'down', `down: ${label}`, atMs);
    else if (kind === 'role') {
      const role = ROLES.get(firstWord(label));
      if (role !== undefined) this.#setState(lane, role, label, atMs);
    } else if (kind === 'note' && /^(failed|removed|did not start)\b/.test(label)) {
      this.#setState(lane, 'down', label, atMs);
    }
  }

  #setState(lane: Lane, state: NodeState, text: string, atMs: number): void {
    const now = this.#nodes.get(lane);
    if (now !== undefined) this.#closeSpan(lane, now, atMs);
    const paused = state !== 'down' && state !== 'starting' && now?.paused === true;
    this.#nodes.set(lane, { state, text, paused, sinceMs: atMs });
  }

  #pause(lane: Lane, paused: boolean, atMs: number): void {
    const now = this.#nodes.get(lane);
    if (now === undefined || now.paused === paused) return;
    this.#closeSpan(lane, now, atMs);
    now.paused = paused;
    now.sinceMs = atMs;
  }

  #closeSpan(lane: Lane, { state, text, paused, sinceMs }: CurrentNodeState, toMs: number): void {
    if (toMs <= sinceMs) return;
    const shown = paused ? 'paused' : state;
    const spanText = paused ? `paused (${text})` : text;
    this.#spans.push({ lane, fromMs: sinceMs, toMs, state: shown, text: spanText });
  }

  finish(beginMs: number): Timeline {
    const endMs = this.#endMs;
    for (const [key, send] of this.#sent) {
      if (!this.#settledSends.has(key)) this.#message(send, undefined, 'under way');
    }
    for (const key of [...this.#openCalls.keys()]) this.#closeUnanswered(key);
    for (const [lane, now] of this.#nodes) this.#closeSpan(lane, now, endMs);
    const lanes = [...this.#lanes.keys()]
      .sort(compareLanes)
      .map((name) => ({ name, kind: laneKindOf(name) }));
    const nodes = lanes.filter(({ kind }) => kind === 'node');
    const since = new Map(nodes.map(({ name }) => [name, this.#lanes.get(name) ?? 0]));
    return {
      lanes,
      beginMs,
      endMs,
      messages: this.#messages.sort((a, b) => a.seq - b.seq),
      calls: this.#calls.sort((a, b) => a.seq - b.seq),
      spans: this.#spans,
      cuts: this.#links.cuts(since, endMs),
      faults: this.#faults,
      marks: this.#marks,
    };
  }
}

function firstWord(text: string): string {
  return /^[^\s:,]*/.exec(text)?.[0] ?? '';
}
