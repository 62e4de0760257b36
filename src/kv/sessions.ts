/**
 * Client sessions, which deduplicate retried writes (Raft thesis 6.3, with concurrent requests).
 *
 * A client numbers its writes from 1. Each write carries `acknowledgedBelow`, the sequence below which the
 * client has all responses. The table caches each session's results from there on. A duplicate returns the
 * cached result and is not applied again.
 *
 * Invariants:
 * - A sequence is applied at most once.
 * - A result is never returned to a write with another fingerprint, if both writes have one.
 * - A write that cannot be deduplicated (below `acknowledgedBelow`, or in an unknown session) is rejected.
 * - The state depends only on the commands, so it is equal on all nodes.
 * - Sessions, results per session and cached bytes are bounded.
 * - Results are kept encoded, because their objects take several times the size that counts towards the
 *   bound.
 */
import type { CommandResult, FailedResult, OperationResult, WriteId } from './model/command.ts';
import { MAX_SESSION_RESULTS, recordBytes, type SessionLimits } from './model/limits.ts';
import { SequenceMap } from './sequence_map.ts';
import { wroteNothing } from './write_effects.ts';

export interface SessionState {
  readonly id: number;
  readonly acknowledgedBelow: number;
  readonly lastActiveMs: number;
  /** Sorted by ascending sequence. */
  readonly results: readonly SessionResultState[];
}

interface SessionResultState {
  readonly sequence: number;
  readonly result: KeptResult;
  readonly fingerprint?: number;
}

/** The revision of a put without a previous record, or the encoding of any other result. */
export type KeptResult = number | Uint8Array;

/** Implemented in wire/commands/result_codec.ts. */
export interface ResultCodec {
  keep(result: CommandResult): KeptResult;
  restore(kept: KeptResult): CommandResult;
}

/**
 * Larger results are not cached, and a retry gets SESSION_EXPIRED. The largest transaction fits
 * (`MAX_TXN_OPERATIONS` at 4 bytes each) unless it returns records.
 */
export const MAX_CACHED_RESULT_BYTES = 512 * 1024;
/** Maximum size of cached results across all sessions. */
const MAX_CACHED_TOTAL_BYTES = 64 * 1024 * 1024;
/** Up to this size, a result takes little more than its slot, which `heapBytes` counts. */
const SMALL_RESULT_BYTES = 256;

export const RESULT_NOT_KEPT = 'its result was too large to be kept';
const KEY_REUSED = 'the Idempotency-Key was already used for a different write; use the next sequence number';

/** Estimated heap size of a slot, of its object if it has one, and of an encoded result's array. */
const SLOT_HEAP_BYTES = 48;
const OBJECT_HEAP_BYTES = 64;
const ARRAY_HEAP_BYTES = 256;

/** A plain put without a fingerprint needs only its revision. */
type Slot =
  | number
  | {
      readonly result: KeptResult;
      readonly cachedBytes: number;
      readonly fingerprint: number | undefined;
      /** Set if the result was not kept. It is not captured, so nothing replicated may read it. */
      readonly wroteNothing?: boolean;
    };

type KeptWrite = Pick<WriteId, 'session' | 'sequence'>;

export interface SessionUsage {
  readonly id: number;
  readonly lastActiveMs: number;
  /** Estimated heap size of the cached results. */
  readonly heapBytes: number;
}

interface Session extends SessionUsage {
  acknowledgedBelow: number;
  lastActiveMs: number;
  heapBytes: number;
  readonly slots: SequenceMap<Slot>;
}

export class SessionTable {
  private readonly sessions = new Map<number, Session>();
  /** The session from the last `begin` call. Saves a lookup in `record`. */
  private current: Session | undefined;
  private cachedBytes = 0;
  private lastId = 0;
  private readonly codec: ResultCodec;
  /** The sum over all sessions. */
  heapBytes = 0;

  constructor(codec: ResultCodec) {
    this.codec = codec;
  }

  get usage(): Iterable<SessionUsage> {
    return this.sessions.values();
  }

  /** Whether `begin` would answer a write without applying it. REQUIRES: `id.session` is not 0. */
  answers({ session: id, sequence }: WriteId): boolean {
    const session = this.sessions.get(id);
    if (session === undefined || sequence < session.acknowledgedBelow) return true;
    return session.slots.get(sequence) !== undefined;
  }

  /** Returns each session's last write whose kept result may show a key or a value. */
  lastWritesWithData(): KeptWrite[] {
    return [...this.sessions.values()].flatMap(({ id, slots }) => {
      const last = slots
        .entries()
        .findLast(([, slot]) => typeof slot !== 'number' && showsData(this.codec.restore(slot.result)));
      return last === undefined ? [] : [{ session: id, sequence: last[0] }];
    });
  }

  /** The size of the cached results, as it counts towards `MAX_CACHED_TOTAL_BYTES`. */
  get resultBytes(): number {
    return this.cachedBytes;
  }

  /** Returns the writes through which the least recently active sessions must forget, to free `bytes`. */
  oldestResults(bytes: number): KeptWrite[] {
    const writes: KeptWrite[] = [];
    let leftBytes = bytes;
    for (const { id, slots } of [...this.sessions.values()].sort((a, b) => a.lastActiveMs - b.lastActiveMs)) {
      if (leftBytes <= 0) break;
      let last: number | undefined;
      for (const [sequence, slot] of slots.entries()) {
        // An acknowledgement needs a window of sequences above it.
        if (leftBytes <= 0 || sequence >= Number.MAX_SAFE_INTEGER - MAX_SESSION_RESULTS) break;
        if (typeof slot === 'number' || slot.cachedBytes <= SMALL_RESULT_BYTES) continue;
        leftBytes -= slot.cachedBytes;
        last = sequence;
      }
      if (last !== undefined) writes.push({ session: id, sequence: last });
    }
    return writes;
  }

  keeps({ session, sequence }: KeptWrite): boolean {
    return this.sessions.get(session)?.slots.get(sequence) !== undefined;
  }

  /** Whether a write whose result was not kept has changed nothing. Undefined after a restore. */
  wroteNothing({ session, sequence }: KeptWrite): boolean | undefined {
    const slot = this.sessions.get(session)?.slots.get(sequence);
    return typeof slot === 'object' ? slot.wroteNothing : undefined;
  }

  has(session: number): boolean {
    return this.sessions.has(session);
  }
  get size(): number {
    return this.sessions.size;
  }

  /** The largest session ID assigned so far. */
  get lastSessionId(): number {
    return this.lastId;
  }

  /**
   * Opens a session and returns its ID, or 0 if the table is full and no session is idle. IDs grow with the
   * log index and are never reused.
   */
  open(index: number, nowMs: number, { maxSessions, sessionIdleMs }: SessionLimits): number {
    if (this.sessions.size >= maxSessions) this.dropIdle(nowMs, sessionIdleMs);
    if (this.sessions.size >= maxSessions) return 0;
    const id = Math.max(this.lastId + 1, index);
    this.lastId = id;
    this.sessions.set(id, newSession(id, 1, nowMs));
    return id;
  }

  close(id: number): void {
    const session = this.sessions.get(id);
    if (session === undefined) return;
    this.dropResultsBelow(session, Number.POSITIVE_INFINITY);
    this.sessions.delete(id);
    if (this.current === session) this.current = undefined;
  }

  /**
   * Deduplicates a write. Returns its cached result or a failure, or undefined if the caller must apply the
   * write and call `record`.
   * REQUIRES: `id.session` is not 0.
   */
  begin(id: WriteId, nowMs: number, revision: number): CommandResult | undefined {
    const session = this.current?.id === id.session ? this.current : this.sessions.get(id.session);
    if (session === undefined)
      return failed('SESSION_EXPIRED', `unknown or expired session ${id.session}`, revision);
    this.current = session;
    if (id.acknowledgedBelow > session.acknowledgedBelow)
      this.dropResultsBelow(session, id.acknowledgedBelow);
    session.lastActiveMs = nowMs;
    const sequence = id.sequence;
    if (sequence < session.acknowledgedBelow) {
      return failed('SESSION_EXPIRED', `sequence ${sequence} was already acknowledged`, revision);
    }
    if (sequence - session.acknowledgedBelow >= MAX_SESSION_RESULTS) {
      return failed('OVERLOADED', `more than ${MAX_SESSION_RESULTS} unacknowledged writes`, revision);
    }
    const slot = session.slots.get(sequence);
    if (slot === undefined) return undefined;
    if (typeof slot === 'number') return this.codec.restore(slot);
    const first = slot.fingerprint;
    const isReused = first !== undefined && id.fingerprint !== undefined && id.fingerprint !== first;
    return isReused ? failed('INVALID_ARGUMENT', KEY_REUSED, revision) : this.codec.restore(slot.result);
  }

  /**
   * Caches the result of a newly applied write.
   * REQUIRES: the preceding `begin` call was for this write and returned undefined.
   */
  record({ sequence, fingerprint }: WriteId, result: CommandResult): void {
    let cachedBytes = cachedBytesOf(result);
    let cached = result;
    if (cachedBytes > MAX_CACHED_RESULT_BYTES || this.cachedBytes + cachedBytes > MAX_CACHED_TOTAL_BYTES) {
      const message = `the write took effect at revision ${result.revision}; ${RESULT_NOT_KEPT}`;
      cached = failed('SESSION_EXPIRED', message, result.revision);
      cachedBytes = 0;
    }
    const kept = this.codec.keep(cached);
    const isPlain = typeof kept === 'number' && fingerprint === undefined;
    let slot: Slot = isPlain ? kept : { result: kept, cachedBytes, fingerprint };
    if (cached !== result)
      slot = { result: kept, cachedBytes, fingerprint, wroteNothing: wroteNothing(result) };
    const session = this.current as Session;
    session.slots.set(sequence, slot);
    this.count(session, slot, 1);
  }

  capture(): SessionState[] {
    const states: SessionState[] = [];
    for (const { id, acknowledgedBelow, lastActiveMs, slots } of this.sessions.values()) {
      const results: SessionResultState[] = [];
      for (const [sequence, slot] of slots.entries()) {
        if (typeof slot === 'number') results.push({ sequence, result: slot });
        else if (slot.fingerprint === undefined) results.push({ sequence, result: slot.result });
        else results.push({ sequence, result: slot.result, fingerprint: slot.fingerprint });
      }
      states.push({ id, acknowledgedBelow, lastActiveMs, results });
    }
    return states;
  }

  restore(states: readonly SessionState[], lastSessionId: number): void {
    this.sessions.clear();
    this.current = undefined;
    this.cachedBytes = 0;
    this.heapBytes = 0;
    this.lastId = lastSessionId;
    for (const state of states) {
      const session = newSession(state.id, state.acknowledgedBelow, state.lastActiveMs);
      this.sessions.set(state.id, session);
      this.current = session;
      for (const { sequence, result, fingerprint } of state.results) {
        this.record(
          { session: state.id, sequence, acknowledgedBelow: state.acknowledgedBelow, fingerprint },
          this.codec.restore(result),
        );
      }
    }
    this.current = undefined;
  }

  private dropIdle(nowMs: number, idleMs: number): void {
    for (const session of this.sessions.values()) {
      if (nowMs - session.lastActiveMs >= idleMs) this.close(session.id);
    }
  }

  /** Drops the results below a sequence. */
  private dropResultsBelow(session: Session, below: number): void {
    const { slots, acknowledgedBelow } = session;
    const steps = below - acknowledgedBelow;
    // Count steps instead of sequences, which cannot be incremented past 2^53.
    if (steps <= slots.size)
      for (let step = 0; step < steps; step++) this.drop(session, acknowledgedBelow + step);
    else for (const [sequence] of slots.entries()) if (sequence < below) this.drop(session, sequence);
    session.acknowledgedBelow = below;
  }

  private drop(session: Session, sequence: number): void {
    const slot = session.slots.take(sequence);
    if (slot !== undefined) this.count(session, slot, -1);
  }

  private count(session: Session, slot: Slot, sign: 1 | -1): void {
    let heapBytes = SLOT_HEAP_BYTES;
    if (typeof slot !== 'number') {
      heapBytes += OBJECT_HEAP_BYTES + (typeof slot.result === 'number' ? 0 : ARRAY_HEAP_BYTES);
      this.cachedBytes += sign * slot.cachedBytes;
    }
    session.heapBytes += sign * heapBytes;
    this.heapBytes += sign * heapBytes;
  }
}

function newSession(id: number, acknowledgedBelow: number, lastActiveMs: number): Session {
  return { id, acknowledgedBelow, lastActiveMs, heapBytes: 0, slots: new SequenceMap() };
}

export function failed(code: FailedResult['code'], message: string, revision: number): FailedResult {
  return { type: 'failed', revision, code, message };
}

function showsData(result: CommandResult): boolean {
  switch (result.type) {
    case 'txn':
      return result.results.some(showsData);
    case 'put':
      return result.previous !== undefined;
    case 'delete':
      return result.previous.length > 0;
    case 'range':
      return result.records.length > 0;
    case 'touch':
    case 'lease':
    case 'done':
      return false;
    default:
      // A sum is a value, and the message of a failure may quote one.
      return true;
  }
}

const RESULT_BYTES = 64;
const BARE_OPERATION_BYTES = 4;

/**
 * Returns the size that counts towards the bounds. It decides which results are kept, so it must never
 * change.
 * Failures and plain puts are bounded by count only, which keeps the total independent of the order in which
 * results are restored.
 */
function cachedBytesOf(result: CommandResult): number {
  if (result.type === 'failed' || (result.type === 'put' && result.previous === undefined)) return 0;
  const operations = result.type === 'txn' ? countBare(result.results) : undefined;
  return operations === undefined ? fullBytesOf(result) : RESULT_BYTES + BARE_OPERATION_BYTES * operations;
}

/** Counts results at all depths. Returns undefined if one has records, is a range or is a sum. */
function countBare(results: readonly OperationResult[]): number | undefined {
  let count = results.length;
  for (const result of results) {
    if (result.type === 'txn') {
      const nested = countBare(result.results);
      if (nested === undefined) return undefined;
      count += nested;
    } else if (result.type === 'put') {
      if (result.previous !== undefined) return undefined;
    } else if (result.type === 'delete' ? result.previous.length > 0 : result.type !== 'touch')
      return undefined;
  }
  return count;
}

function fullBytesOf(result: CommandResult): number {
  switch (result.type) {
    case 'txn':
      return result.results.reduce((sum, nested) => sum + fullBytesOf(nested), RESULT_BYTES);
    case 'put':
      return RESULT_BYTES + (result.previous === undefined ? 0 : recordBytes(result.previous));
    case 'delete':
      return result.previous.reduce((sum, record) => sum + recordBytes(record), RESULT_BYTES);
    case 'range':
      return result.records.reduce((sum, record) => sum + recordBytes(record), RESULT_BYTES);
    default:
      return RESULT_BYTES;
  }
}
