/**
 * `KvError`, the project's error type, and its stable codes.
 *
 * Invariants:
 * - A code never changes its meaning or its wire number.
 * - `retryable` means that the same call may succeed later without intervention.
 * - `maybeApplied` means that a failed write may still have taken effect.
 * - A message is short, whatever input it quotes, because it goes into responses, logs and traces.
 */

/** code -> [wire number, retryable]. Numbers are never reused. */
export const ERROR_CODES = {
  INTERNAL: [1, false],
  INVALID_ARGUMENT: [2, false],
  KEY_TOO_LARGE: [3, false],
  VALUE_TOO_LARGE: [4, false],
  REQUEST_TOO_LARGE: [5, false],
  DUPLICATE_KEY: [6, false],
  COMPACTED: [7, false],
  FUTURE_REVISION: [8, false],
  NOT_LEADER: [9, true],
  NO_LEADER: [10, true],
  TIMEOUT: [11, true],
  CANCELLED: [12, false],
  UNAVAILABLE: [13, true],
  OVERLOADED: [14, true],
  NO_SPACE: [15, true],
  CORRUPT: [16, false],
  LOCKED: [17, false],
  CONFIG_INVALID: [18, false],
  PROTOCOL: [19, false],
  FRAME_TOO_LARGE: [20, false],
  UNSUPPORTED_VERSION: [21, false],
  SESSION_EXPIRED: [22, false],
  CLOSED: [23, false],
  MEMBER_NOT_FOUND: [24, false],
  MEMBER_EXISTS: [25, false],
  MEMBERSHIP_CHANGE_IN_PROGRESS: [26, true],
  LEARNER_NOT_READY: [27, true],
  /** A removal or a leadership transfer depends on a member that does not work. */
  MEMBER_UNAVAILABLE: [80, true],
  CLUSTER_MISMATCH: [28, false],
  STORAGE_FAILED: [29, false],
  TREE_UNAVAILABLE: [30, false],
  UNSUPPORTED: [31, false],
  NOT_FOUND: [32, false],
  REMOVED: [33, false],
  LEASE_NOT_FOUND: [34, false],
  LEASE_EXISTS: [35, false],
  LEASE_TTL_TOO_LARGE: [36, false],
  LEASE_FULL: [37, false],
  /** The lease behind a lock or an election has expired, or may have. */
  LEASE_EXPIRED: [38, false],
  /** The caller tried to proclaim or resign but is not the election's leader. */
  NOT_ELECTED: [39, false],
  UNAUTHENTICATED: [40, false],
  PERMISSION_DENIED: [41, false],
  ROOT_USER_NOT_FOUND: [42, false],
  ROOT_ROLE_NOT_GRANTED: [43, false],
  USER_EXISTS: [44, false],
  USER_EMPTY: [45, false],
  USER_NOT_FOUND: [46, false],
  ROLE_EXISTS: [47, false],
  ROLE_EMPTY: [48, false],
  ROLE_NOT_FOUND: [49, false],
  ROLE_NOT_GRANTED: [50, false],
  PERMISSION_NOT_GRANTED: [51, false],
  AUTH_FAILED: [52, false],
  AUTH_NOT_ENABLED: [53, false],
  AUTH_STALE: [54, true],
  KEY_NOT_FOUND: [63, false],
  TOO_MANY_OPERATIONS: [64, false],
  TXN_TOO_DEEP: [65, false],
  INVALID_AUTH_MANAGEMENT: [70, false],
  /** The two alarm errors persist until an operator clears the alarm. */
  ALARM_NO_SPACE: [55, false],
  ALARM_CORRUPT: [56, false],
  QUOTA_EXCEEDED: [57, false],
  RATE_LIMITED: [58, true],
  /**
   * A member's data directory lacks state that the member has acknowledged, because it was wiped or restored
   * from a backup.
   */
  MEMBER_STATE_LOST: [59, false],
  CONDITION_FAILED: [71, false],
  CONFLICT: [72, true],
  UNIQUE_VIOLATION: [73, false],
  SCHEMA_VIOLATION: [74, false],
  STALE: [75, true],
  JOB_LOST: [76, false],
  IMPORT_UNFINISHED: [77, false],
  IMPORT_FAILED: [78, false],
} as const satisfies Record<string, readonly [number, boolean]>;

/** The `code` of a `KvError`. A code never changes its meaning. */
export type ErrorCode = keyof typeof ERROR_CODES;

/** The options of the constructor of `KvError`. */
export interface KvErrorOptions {
  /** True if the failed write may still have taken effect. Defaults to false. */
  readonly maybeApplied?: boolean;
  /** Machine-readable context as plain JSON values, such as a file, offset, limit or leader hint. */
  readonly details?: Readonly<Record<string, string | number | boolean>>;
  readonly cause?: unknown;
  readonly issues?: readonly ValueIssue[] | undefined;
}

/** One complaint about a value. */
export interface ValueIssue {
  /** The fields and positions that lead to the part. Empty for the whole value. */
  readonly path: readonly (string | number)[];
  readonly message: string;
}

/**
 * Makes `instanceof KvError` work across copies of this package. A program may have one bundled and one
 * installed, and a test runner may load one per file.
 */
const BRAND = Symbol.for('kvorum.KvError');

/** The error with which Kvorum's calls fail. Branch on its `code`, because messages may change. */
export class KvError extends Error {
  readonly [BRAND] = true;

  static override [Symbol.hasInstance](value: unknown): boolean {
    return typeof value === 'object' && value !== null && BRAND in value;
  }

  override readonly name = 'KvError';
  readonly code: ErrorCode;
  /** True if the same call may succeed later without intervention. */
  readonly retryable: boolean;
  /** True if a failed write may still have taken effect. */
  readonly maybeApplied: boolean;
  /** Machine-readable context, such as a file, offset, limit or leader hint. */
  readonly details: Readonly<Record<string, string | number | boolean>>;
  /** All complaints of a `SCHEMA_VIOLATION`. */
  declare readonly issues?: readonly ValueIssue[];

  constructor(code: ErrorCode, message: string, options: KvErrorOptions = {}) {
    super(shortened(message), options.cause === undefined ? undefined : { cause: options.cause });
    this.code = code;
    this.retryable = ERROR_CODES[code][1];
    this.maybeApplied = options.maybeApplied ?? false;
    this.details = options.details ?? {};
    if (options.issues !== undefined) this.issues = options.issues;
  }
}

const MAX_MESSAGE_LENGTH = 4_000;

/** Cuts the middle out of a long message: its start names the problem, and its end the remedy. */
export function shortened(message: string, maxLength = MAX_MESSAGE_LENGTH): string {
  // A program in JavaScript may leave the message out.
  if (typeof message !== 'string' || message.length <= maxLength) return message;
  const kept = Math.floor((maxLength - 3) / 2);
  return `${message.slice(0, kept)}...${message.slice(-kept)}`.toWellFormed();
}

/** Returns the wire number of an error code. */
export function errorNumber(code: ErrorCode): number {
  return ERROR_CODES[code][0];
}

/** Returns the code for a wire number, or `INTERNAL` if this release does not know the number. */
export function errorCodeOf(number: number): ErrorCode {
  return (
    (Object.keys(ERROR_CODES) as ErrorCode[]).find((code) => ERROR_CODES[code][0] === number) ?? 'INTERNAL'
  );
}

/**
 * Detects errors from any realm. Under test runners that give each file its own context, Node's errors fail
 * `instanceof Error`.
 */
export function isError(value: unknown): value is Error {
  return value instanceof Error || Object.prototype.toString.call(value) === '[object Error]';
}

/** Wraps a thrown value in an Error unless it already is one. */
export function asError(thrown: unknown): Error {
  return isError(thrown) ? thrown : new Error(String(thrown));
}

/** Returns the message of any thrown value. */
export function messageOf(thrown: unknown): string {
  if (!isError(thrown)) return String(thrown);
  // When every address of a host refuses a connection, Node gives the reasons only in `errors`.
  const { message, errors }: Error & { errors?: unknown } = thrown;
  return message === '' && Array.isArray(errors) ? errors.map(messageOf).join(', ') : message;
}

export const hasCode = (error: unknown, ...codes: readonly string[]): error is KvError =>
  error instanceof KvError && codes.includes(error.code);

/** Returns whether an error reports on-disk corruption. */
export function isCorruptionError(error: unknown): boolean {
  return error instanceof KvError && error.code === 'CORRUPT';
}

/** The error for a state that only a bug can cause. The node stops, because it could lose or fork data. */
export const brokenInvariant = (problem: string): KvError =>
  new KvError('INTERNAL', `broken invariant: ${problem}`);

/** The error for a refusal, or for the result of a write that was refused. */
export function refusalError({
  code,
  message,
  details = {},
}: Pick<KvError, 'code' | 'message'> & KvErrorOptions): KvError {
  return new KvError(code, message, { details });
}

/** The error for an argument that the caller must correct. */
export const invalidArgument = (message: string): KvError => new KvError('INVALID_ARGUMENT', message);

/** The error for an address that a server could not bind. */
export function listenFailed(address: string, cause: Error): KvError {
  const details = { reason: 'listenFailed' };
  return new KvError('UNAVAILABLE', `cannot listen on ${address}: ${cause.message}`, { cause, details });
}

/** The error for a settings, key or secret file that could not be read. */
export function unreadableFile(file: string, cause: unknown): KvError {
  const details = { reason: 'unreadableFile', file };
  return new KvError('CONFIG_INVALID', `${file} can't be read`, { cause, details });
}

/** The error for damage at a known offset of a file. */
export function corruptFile(file: string, offset: number, problem: string): KvError {
  return new KvError('CORRUPT', `${file}: damaged at offset ${offset}: ${problem}`, {
    details: { file, offset, problem },
  });
}

/** The code of a call's error or failed result, or 'OK'. */
export function outcomeCode(error: unknown, answer: unknown): string {
  if (error !== undefined) return error instanceof KvError ? error.code : 'INTERNAL';
  const refused =
    typeof answer === 'object' && answer !== null && 'type' in answer && answer.type === 'failed';
  return refused && 'code' in answer && typeof answer.code === 'string' ? answer.code : 'OK';
}

/** @param what Says what is gone, such as "revision 5 has been compacted". */
export function compactedError(what: string, compactRevision: number): KvError {
  return new KvError('COMPACTED', `${what}; the oldest available revision is ${compactRevision}`, {
    details: { compactRevision },
  });
}

/** Whether the store has definitely rejected a write for its contents, so that a smaller one may succeed. */
export function isRefusal(error: unknown): error is KvError {
  return error instanceof KvError && !error.maybeApplied && (!error.retryable || error.code === 'NO_SPACE');
}
