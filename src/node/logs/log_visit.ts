/**
 * Plans one visit of the leader to a log (layer_rules/log/log_keys.ts has the keys).
 *
 * Entries have no time of their own. A visit marks the new ones with the time of the last, deletes those of
 * the marks that are due, and sets the next alarm.
 *
 * Invariants:
 * - The write that deletes entries also records them in the head.
 * - No entry ends before its time, and none before an older one, unless it has a TTL.
 * - What an append asks for is in an alarm until a mark has it.
 */
import type { Compare, Operation, TxnOp } from '../../kv/model/command.ts';
import {
  askOf,
  headOf,
  type LogHead,
  longest,
  type Mark,
  marksOf,
  type Retention,
  retentionOf,
  storedHead,
  UNLIMITED,
  visitMs,
} from '../../layer_rules/log/log_head.ts';
import { LOG_EXPIRY, logOf } from '../../layer_rules/log/log_keys.ts';
import type { Parts } from '../../layer_rules/queue/job_keys.ts';
import { JobMoves, when } from '../../layer_rules/queue/job_moves.ts';
import { type LogKey, LogReader, type LogSource, positionOf } from './log_reader.ts';
import { thinned } from './marks.ts';

const MAX_DELETES = 1_000;
const MAX_VISIT_BYTES = 256 * 1024;
/** More than a delete takes beside the prefix of its log. */
const DELETE_BYTES = 48;
/** An empty log keeps its head this long, so that a reader can resume after a quiet night. */
const LINGER_MS = 12 * 3_600_000;
const FOR_EVER = retentionOf(undefined);
const [COUNT, HEAD, RULES, NEXT] = [['count'], ['head'], ['rules'], ['trim', 'next']];

export interface Visit {
  readonly txn: TxnOp;
  /** An upper bound for the size of the transaction. */
  readonly bytes: number;
  /** Whether the log needs another visit at once. */
  readonly hasMore: boolean;
}

export interface VisitTimes {
  readonly nowMs: number;
  /** Returns a time by which the store had reached the revision. */
  timeOf(revision: number): number;
}

interface State {
  readonly head: LogHead;
  readonly marks: readonly Mark[];
}

const isAsk = ({ parts }: LogKey): boolean => parts.length === 3;
const askIn = ({ parts, value }: LogKey): Retention | undefined => askOf(parts, value);

export class LogVisit {
  readonly #log: LogReader;
  readonly #moves: JobMoves;
  readonly #times: VisitTimes;
  readonly #deleteBytes: number;
  readonly #maxDeletes: number;

  constructor(source: LogSource, times: VisitTimes) {
    const log = new LogReader(source);
    this.#log = log;
    this.#moves = new JobMoves(log.keys);
    this.#times = times;
    this.#deleteBytes = log.keys.prefix.length + DELETE_BYTES;
    this.#maxDeletes = Math.min(MAX_DELETES, Math.ceil(MAX_VISIT_BYTES / this.#deleteBytes));
  }

  readonly #isDue = ({ expiresAtMs }: LogKey): boolean =>
    expiresAtMs !== 0 && expiresAtMs <= this.#times.nowMs;
  /** Leaves alone what somebody has stored among the keys of the log. */
  readonly #isOwn = ({ parts }: LogKey): boolean =>
    logOf(this.#log.keys.key(parts), LOG_EXPIRY) !== undefined;

  /**
   * Returns undefined if nothing is due.
   * @param expired Keys of the log that were due.
   * @param continues Whether the last visit has left work.
   */
  async plan(expired: readonly Uint8Array[], continues: boolean): Promise<Visit | undefined> {
    const [log, moves, { nowMs }] = [this.#log, this.#moves, this.#times];
    const alarms: LogKey[] = [];
    await log.takeWhile('trim', (key) => !this.#isOwn(key) || alarms.push(key) > 0);
    const entries = expired.map((key) => log.keys.partsOf(key)).filter(([section]) => section === 'entry');
    const rung = alarms.filter(this.#isDue);
    if (!continues && rung.length + entries.length === 0) {
      const first = await log.takeWhile('entry', () => false);
      if (first === undefined || !this.#isDue(first) || !this.#isOwn(first)) return undefined;
    }
    const [counter, rules, stored] = [await log.get(COUNT), await log.get(RULES), await log.get(HEAD)];
    const count = Number(counter?.value) || 0;
    const retention = rules && retentionOf(rules.value);
    const known = stored ? { head: headOf(stored.value), marks: marksOf(stored.value) } : undefined;
    const postponed = continues || rules || entries.length > 0 ? undefined : this.#postponed(rung, known);
    if (postponed !== undefined) return postponed;

    const before = await this.#marked(known ?? (await this.#adopted(count, alarms)), count, alarms);
    const { head, marks, first, ended, hasMore } = await this.#trimmed(before, count, retention, entries);
    const asks = alarms.filter(({ parts }) => parts[1] !== NEXT[1]);
    const deleted = [...ended, ...asks.slice(0, this.#maxDeletes)];
    const success: Operation[] = deleted.map(({ parts }) => moves.remove(parts));
    const compares: Compare[] = [
      moves.unchanged(HEAD, stored?.modRevision ?? 0),
      moves.unchanged(RULES, rules?.modRevision ?? 0),
      { ...moves.unchanged(COUNT, counter?.createRevision ?? 0), target: 'createRevision' },
    ];
    const isQuiet = moves.unchanged(COUNT, counter?.modRevision ?? 0);
    const bytes = (deleted.length + marks.length + 8) * this.#deleteBytes;
    const inForce = retention ?? longest(marks) ?? FOR_EVER;
    let nextMs = Math.max(
      (marks[0]?.ms ?? UNLIMITED) + inForce.keepMs,
      rules ? 0 : (first?.expiresAtMs ?? 0),
    );
    if (first === undefined && !rules && !(await log.last('consumer'))) nextMs = head.goneAtMs + LINGER_MS;
    if (first === undefined && nextMs <= nowMs && asks.length <= this.#maxDeletes) {
      const { start, end } = log.keys.range('consumer');
      compares.push(isQuiet, { ...moves.unchanged([], 0), key: start, end });
      success.push(moves.remove(COUNT), moves.remove(HEAD), moves.remove(NEXT));
      return { txn: when(compares, success), bytes, hasMore: false };
    }
    success.push(moves.put(HEAD, storedHead(head, thinned(marks, retention, nowMs))));
    const isShortened = inForce.maxEntries < (retention ?? longest(before.marks) ?? FOR_EVER).maxEntries;
    const isUnfinished = hasMore || isShortened || nextMs <= nowMs || asks.length > this.#maxDeletes;
    const inMs = isUnfinished ? 1 : nextMs - nowMs;
    // An append since the read has found its alarm set, and this write deletes that.
    const asked = longest(asks.map(askIn));
    const carried = asked && this.#alarm(Math.min(inMs, visitMs(retention ?? asked)), asked);
    const next = this.#alarm(inMs);
    success.push(carried ? { ...when([isQuiet], [next]), failure: [carried] } : next);
    return { txn: when(compares, success), bytes, hasMore: isUnfinished };
  }

  #alarm(inMs: number, asked?: Retention): Operation {
    if (inMs > UNLIMITED / 2) return this.#moves.remove(NEXT);
    return this.#moves.put(NEXT, asked ?? 0, Math.max(1, Math.ceil(inMs)));
  }

  /** Lets the alarms of appends ring later if the last mark is recent enough for what they ask. */
  #postponed(rung: readonly LogKey[], known: State | undefined): Visit | undefined {
    const last = known?.marks.at(-1);
    if (last === undefined || rung.length === 0 || rung.length > this.#maxDeletes || !rung.every(isAsk))
      return undefined;
    const ttlMs = Math.ceil(
      last.ms + Math.min(...rung.map((key) => visitMs(askIn(key)!))) - this.#times.nowMs,
    );
    if (ttlMs <= 0) return undefined;
    const touches = rung.map(
      ({ parts }) => ({ type: 'touch', key: this.#log.keys.key(parts), ttlMs }) as const,
    );
    return { txn: when([], touches), bytes: rung.length * this.#deleteBytes, hasMore: false };
  }

  /** Makes the head of a log. The entries from before its first alarm end by their own TTLs, if at all. */
  async #adopted(count: number, alarms: readonly LogKey[]): Promise<State> {
    const askedAt = alarms.filter(isAsk).reduce((at, key) => Math.min(at, key.createRevision), UNLIMITED);
    let [present, isAskCopied] = [0, askedAt < UNLIMITED];
    let before: [LogKey, number] | undefined;
    let timed: typeof before;
    await this.#log.takeWhile('entry', (entry) => {
      present++;
      if (entry.createRevision < askedAt) before = [entry, present];
      if (entry.createRevision < askedAt && entry.expiresAtMs !== 0) timed = before;
      if (Number(entry.parts[1]) === askedAt && entry.createRevision === askedAt) isAskCopied = false;
      return true;
    });
    // An import writes the alarms after all entries, so there only a TTL tells an older one.
    const [old, older = 0] = (isAskCopied ? timed : before) ?? [];
    const goneCount = Math.max(0, count - present);
    return { head: headOf({ goneCount }), marks: old ? [this.#mark(old, goneCount + older, FOR_EVER)] : [] };
  }

  #mark(entry: LogKey, count: number, asked: Retention): Mark {
    return { position: positionOf(entry), count, ms: this.#times.timeOf(entry.modRevision), ...asked };
  }

  async #marked({ head, marks }: State, count: number, alarms: readonly LogKey[]): Promise<State> {
    const last = await this.#log.last('entry');
    if (last === undefined || positionOf(last) <= (marks.at(-1)?.position ?? '')) return { head, marks };
    // An older client has asked by a TTL, and a restore may have lost the ask.
    const ttlMs = Math.max(1, last.expiresAtMs - this.#times.timeOf(last.modRevision));
    const asked =
      longest(alarms.map(askIn)) ?? retentionOf(last.expiresAtMs === 0 ? marks.at(-1) : { keepMs: ttlMs });
    return { head, marks: [...marks, this.#mark(last, count, asked)] };
  }

  /** @param expired Entries whose own TTL may have ended. */
  async #trimmed({ head, marks }: State, count: number, stored: Retention | undefined, expired: Parts[]) {
    const { keepMs, maxEntries } = stored ?? longest(marks) ?? FOR_EVER;
    const due = marks.findLast(({ ms }) => ms + keepMs <= this.#times.nowMs);
    const excess = count - head.goneCount - maxEntries;
    const ended: LogKey[] = [];
    const ends = (entry: LogKey): boolean =>
      this.#isDue(entry) ||
      ((stored !== undefined || entry.expiresAtMs === 0) &&
        (ended.length < excess || positionOf(entry) <= (due?.position ?? '')));
    const first = await this.#log.takeWhile(
      'entry',
      (entry) => ended.length < this.#maxDeletes && ends(entry) && ended.push(entry) > 0,
    );
    const hasMore = first !== undefined && ends(first);
    const left = first === undefined ? [] : marks.filter(({ position }) => position >= positionOf(first));
    for (const parts of first === undefined || hasMore ? [] : expired) {
      const entry = await this.#log.get(parts);
      if (entry && this.#isDue(entry) && positionOf(entry) > positionOf(first!)) ended.push(entry);
    }
    const passed = marks[marks.length - left.length - 1];
    let { gone, goneAtMs } = head;
    for (const position of [...ended.map(positionOf), passed?.position ?? ''])
      if (position > gone) gone = position;
    for (const { expiresAtMs } of ended)
      goneAtMs = Math.max(goneAtMs, expiresAtMs, due ? due.ms + keepMs : 0);
    let goneCount = head.goneCount + ended.length;
    if (first === undefined) goneCount = count;
    else if (passed !== undefined && head.gone <= passed.position)
      goneCount = passed.count + ended.filter((entry) => positionOf(entry) > passed.position).length;
    return {
      head: { gone, goneCount, goneAtMs: Math.min(goneAtMs, this.#times.nowMs) },
      marks: left,
      first,
      ended,
      hasMore,
    };
  }
}
