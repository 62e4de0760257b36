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
 */
import type { CommandResult, FailedResult, OperationResult, TxnResult, WriteId } from './model/command.ts';
import { MAX_SESSION_RESULTS, recordBytes, type SessionLimits } from './model/limits.ts';

export interface SessionState {
  readonly id: number;
  readonly acknowledgedBelow: number;
  readonly lastActiveMs: number;
  /** Sorted by ascending sequence. */
  readonly results: readonly SessionResultState[];
}

interface SessionResultState {
  readonly sequence: number;
  readonly result: CommandResult;
  readonly fingerprint?: number;
}

/**
 * Larger results are not cached, and a retry gets SESSION_EXPIRED. The largest transaction fits
 * (`MAX_TXN_OPERATIONS` at 4 bytes each) unless it returns records.
 */
export const MAX_CACHED_RESULT_BYTES = 512 * 1024;
/** Maximum size of cached results across all sessions. */
const MAX_CACHED_TOTAL_BYTES = 64 * 1024 * 1024;

const KEY_REUSED = 'the Idempotency-Key was already used for a different write; use the next sequence number';

const INITIAL_SLOTS = 16;
const PACKED_PUT = -1;
const PACKED_TOUCHED = -2;
const PACKED_UNTOUCHED = -3;
/**
 * A nested transaction that succeeded is encoded as this value minus twice its result count. Its results
 * follow.
 */
const PACKED_THEN = -4;
/** Like `PACKED_THEN`, for a nested transaction whose compares failed. */
const PACKED_ELSE = -5;

/**
 * Compact form of a transaction result without records: one integer per operation. Batches are common, and
 * caching 10,000 objects for each would be expensive.
 */
interface PackedTxn {
  readonly type: 'packedTxn';
  readonly revision: number;
  readonly succeeded: boolean;
  /** Each code is a `PACKED_` constant or, for a delete, the number of deleted keys. */
  readonly codes: Int32Array;
}
type CachedResult = PackedTxn | CommandResult;

/**
 * Caches results in a ring buffer indexed by the low bits of the sequence. The ring is at least as large as
 * the unacknowledged window, so slots never collide.
 */
interface Session {
  readonly id: number;
  acknowledgedBelow: number;
  lastActiveMs: number;
  /** The sequence stored in each slot, or 0 for an empty slot. */
  sequences: Float64Array;
  revisions: Float64Array;
  /** Each slot's result. Undefined for a plain put, which needs only its entry in `revisions`. */
  others: (CachedResult | undefined)[];
  /** Fingerprints by sequence. Undefined until a write brings one. */
  fingerprints: Map<number, number> | undefined;
}

export class SessionTable {
  private readonly sessions = new Map<number, Session>();
  /** The session from the last `begin` call. Saves a lookup in `record`. */
  private current: Session | undefined;
  private cachedBytes = 0;
  private lastId = 0;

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
    const slot = sequence & (session.sequences.length - 1);
    if (session.sequences[slot] !== sequence) return undefined;
    const first = session.fingerprints?.get(sequence);
    const isReused = first !== undefined && id.fingerprint !== undefined && id.fingerprint !== first;
    return isReused ? failed('INVALID_ARGUMENT', KEY_REUSED, revision) : resultIn(session, slot);
  }

  /**
   * Caches the result of a newly applied write.
   * REQUIRES: the preceding `begin` call was for this write and returned undefined.
   */
  record(id: WriteId, result: CommandResult): void {
    const session = this.current as Session;
    if (id.sequence - session.acknowledgedBelow >= session.sequences.length) grow(session, id.sequence);
    const slot = id.sequence & (session.sequences.length - 1);
    session.sequences[slot] = id.sequence;
    session.revisions[slot] = result.revision;
    if (id.fingerprint !== undefined) {
      session.fingerprints ??= new Map();
      session.fingerprints.set(id.sequence, id.fingerprint);
    }
    if (result.type === 'put' && result.previous === undefined) session.others[slot] = undefined;
    else session.others[slot] = this.cacheResult(result);
  }

  capture(): SessionState[] {
    const states: SessionState[] = [];
    for (const session of this.sessions.values()) {
      const results: SessionResultState[] = [];
      for (let slot = 0; slot < session.sequences.length; slot++) {
        const sequence = integerAt(session.sequences, slot);
        if (sequence === 0) continue;
        const fingerprint = session.fingerprints?.get(sequence);
        const result = resultIn(session, slot);
        results.push(fingerprint === undefined ? { sequence, result } : { sequence, result, fingerprint });
      }
      results.sort((a, b) => a.sequence - b.sequence);
      const { id, acknowledgedBelow, lastActiveMs } = session;
      states.push({ id, acknowledgedBelow, lastActiveMs, results });
    }
    return states;
  }

  restore(states: readonly SessionState[], lastSessionId: number): void {
    this.sessions.clear();
    this.current = undefined;
    this.cachedBytes = 0;
    this.lastId = lastSessionId;
    for (const state of states) {
      const session = newSession(state.id, state.acknowledgedBelow, state.lastActiveMs);
      this.sessions.set(state.id, session);
      this.current = session;
      for (const { sequence, result, fingerprint } of state.results) {
        this.record(
          { session: state.id, sequence, acknowledgedBelow: state.acknowledgedBelow, fingerprint },
          result,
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
    const slots = session.sequences.length;
    const mask = slots - 1;
    // The window fits in the ring, so one pass over the slots is enough. Count steps instead of sequences,
    // which cannot be incremented past 2^53.
    const first = session.acknowledgedBelow & mask;
    const steps = Math.min(below - session.acknowledgedBelow, slots);
    for (let step = 0; step < steps; step++) {
      const slot = (first + step) & mask;
      session.fingerprints?.delete(session.sequences[slot] as number);
      session.sequences[slot] = 0;
      const other = session.others[slot];
      if (other !== undefined) {
        this.cachedBytes -= cachedBytesOf(other);
        session.others[slot] = undefined;
      }
    }
    session.acknowledgedBelow = below;
  }

  private cacheResult(result: CommandResult): CachedResult {
    const packed = result.type === 'txn' ? packTxn(result) : result;
    const size = cachedBytesOf(packed);
    if (size > MAX_CACHED_RESULT_BYTES || this.cachedBytes + size > MAX_CACHED_TOTAL_BYTES) {
      const message = `the write took effect at revision ${result.revision}; its result was too large to be kept`;
      return failed('SESSION_EXPIRED', message, result.revision);
    }
    this.cachedBytes += size;
    return packed;
  }
}

function newSession(id: number, acknowledgedBelow: number, lastActiveMs: number): Session {
  return {
    id,
    acknowledgedBelow,
    lastActiveMs,
    sequences: new Float64Array(INITIAL_SLOTS),
    revisions: new Float64Array(INITIAL_SLOTS),
    others: new Array<CachedResult | undefined>(INITIAL_SLOTS).fill(undefined),
    fingerprints: undefined,
  };
}

/** Grows the ring buffer until it covers the window up to `sequence`. */
function grow(session: Session, sequence: number): void {
  let slots = session.sequences.length;
  while (sequence - session.acknowledgedBelow >= slots) slots *= 2;
  const { sequences, revisions, others } = session;
  session.sequences = new Float64Array(slots);
  session.revisions = new Float64Array(slots);
  session.others = new Array<CachedResult | undefined>(slots).fill(undefined);
  for (let from = 0; from < sequences.length; from++) {
    const slotSequence = sequences[from] as number;
    if (slotSequence === 0) continue;
    const to = slotSequence & (slots - 1);
    session.sequences[to] = slotSequence;
    session.revisions[to] = revisions[from] as number;
    session.others[to] = others[from];
  }
}

/** Math.trunc yields a small integer. A boxed double would make V8 change the layout of every put result. */
function integerAt(numbers: Float64Array, slot: number): number {
  return Math.trunc(numbers[slot] as number);
}

function resultIn(session: Session, slot: number): CommandResult {
  const other = session.others[slot];
  if (other === undefined) {
    return { type: 'put', revision: integerAt(session.revisions, slot), previous: undefined };
  }
  return other.type === 'packedTxn' ? unpackTxn(other) : other;
}

export function failed(code: FailedResult['code'], message: string, revision: number): FailedResult {
  return { type: 'failed', revision, code, message };
}

/**
 * Packs a transaction result, or returns it unchanged if it contains records. Per-operation revisions are
 * omitted, because they can be derived from the transaction's (see transactions.ts).
 */
function packTxn(result: TxnResult): PackedTxn | TxnResult {
  const { revision, succeeded, results } = result;
  let codes = new Int32Array(results.length);
  for (let at = 0; at < codes.length; at++) {
    const code = packedCode(results[at] as OperationResult);
    if (code === NOT_PACKED) return result;
    if (code === NESTED) {
      const all = packNested(results, []);
      if (all === undefined) return result;
      codes = Int32Array.from(all);
      break;
    }
    codes[at] = code;
  }
  return { type: 'packedTxn', revision, succeeded, codes };
}

const NOT_PACKED = -100;
const NESTED = -101;

function packedCode(result: OperationResult): number {
  if (result.type === 'put') return result.previous === undefined ? PACKED_PUT : NOT_PACKED;
  if (result.type === 'delete') return result.previous.length === 0 ? result.deleted : NOT_PACKED;
  if (result.type === 'touch') return result.found ? PACKED_TOUCHED : PACKED_UNTOUCHED;
  return result.type === 'txn' ? NESTED : NOT_PACKED;
}

function packNested(results: readonly OperationResult[], codes: number[]): number[] | undefined {
  for (const result of results) {
    const code = packedCode(result);
    if (code === NOT_PACKED) return undefined;
    if (result.type !== 'txn') {
      codes.push(code);
      continue;
    }
    codes.push((result.succeeded ? PACKED_THEN : PACKED_ELSE) - 2 * result.results.length);
    if (packNested(result.results, codes) === undefined) return undefined;
  }
  return codes;
}

function unpackTxn({ revision, succeeded, codes }: PackedTxn): TxnResult {
  const unpacker = new Unpacker(codes, revision);
  return { type: 'txn', revision, succeeded, results: unpacker.take(Number.POSITIVE_INFINITY) };
}

class Unpacker {
  private readonly codes: Int32Array;
  private readonly finalRevision: number;
  /** Revision of the next result. It is the pre-transaction revision until the first write. */
  private revision: number;
  private at = 0;

  constructor(codes: Int32Array, finalRevision: number) {
    this.codes = codes;
    this.finalRevision = finalRevision;
    this.revision = codes.some(isWrite) ? finalRevision - 1 : finalRevision;
  }

  /** Unpacks up to `count` results. */
  take(count: number): OperationResult[] {
    const results: OperationResult[] = [];
    while (results.length < count && this.at < this.codes.length) results.push(this.next());
    return results;
  }

  private next(): OperationResult {
    const code = this.codes[this.at++] as number;
    if (isWrite(code)) this.revision = this.finalRevision;
    const { revision } = this;
    if (code === PACKED_PUT) return { type: 'put', revision, previous: undefined };
    if (code >= 0) return { type: 'delete', revision, deleted: code, previous: [] };
    if (code > PACKED_THEN) return { type: 'touch', revision, found: code === PACKED_TOUCHED };
    const succeeded = (PACKED_THEN - code) % 2 === 0;
    const results = this.take(Math.floor((PACKED_THEN - code) / 2));
    return { type: 'txn', revision: this.finalRevision, succeeded, results };
  }
}

function isWrite(code: number): boolean {
  return code > 0 || code === PACKED_PUT || code === PACKED_TOUCHED;
}

function cachedBytesOf(result: CachedResult): number {
  const base = 64;
  switch (result.type) {
    case 'packedTxn':
      return base + result.codes.byteLength;
    case 'txn':
      return result.results.reduce((sum, nested) => sum + cachedBytesOf(nested), base);
    case 'put':
      return base + (result.previous === undefined ? 0 : recordBytes(result.previous));
    case 'delete':
      return result.previous.reduce((sum, record) => sum + recordBytes(record), base);
    case 'range':
      return result.records.reduce((sum, record) => sum + recordBytes(record), base);
    case 'failed':
      // Failures are bounded by count only. Size 0 keeps the total independent of the order in which results
      // are restored.
      return 0;
    default:
      return base;
  }
}
