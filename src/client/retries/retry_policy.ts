/** Decides which errors another node, or the same node a little later, may not repeat. */
import type { ErrorCode, KvError } from '../../foundation/errors.ts';

const NODE_ERRORS: readonly ErrorCode[] = ['UNAVAILABLE', 'CLOSED', 'OVERLOADED', 'AUTH_STALE'];
const CALL_ERRORS: readonly ErrorCode[] = [...NODE_ERRORS, 'NOT_LEADER', 'NO_LEADER', 'TIMEOUT'];

const RETRYABLE_ELSEWHERE = {
  /** A snapshot needs no leader. */
  snapshot: NODE_ERRORS,
  call: CALL_ERRORS,
  /** A read or a watch of a revision that another node may have applied already. */
  revision: [...CALL_ERRORS, 'FUTURE_REVISION'],
} satisfies Record<string, readonly ErrorCode[]>;

export type RequestKind = keyof typeof RETRYABLE_ELSEWHERE;

export function isRetryableElsewhere({ code }: KvError, kind: RequestKind): boolean {
  return RETRYABLE_ELSEWHERE[kind].includes(code);
}
