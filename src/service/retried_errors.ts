/** The errors after which Kvorum's clients send a call again. A node keeps the order of such retries. */
import { type ErrorCode, KvError } from '../foundation/errors.ts';

/** Another node may not have the problem, or this one a little later. */
export const NODE_ERRORS: readonly ErrorCode[] = ['UNAVAILABLE', 'CLOSED', 'OVERLOADED', 'AUTH_STALE'];
export const CALL_ERRORS: readonly ErrorCode[] = [...NODE_ERRORS, 'NOT_LEADER', 'NO_LEADER', 'TIMEOUT'];
/** A client with credentials logs in again first. */
export const AUTH_REQUIRED: readonly ErrorCode[] = ['UNAUTHENTICATED', 'USER_EMPTY'];

export const isRetried = (error: unknown): error is KvError =>
  error instanceof KvError && (CALL_ERRORS.includes(error.code) || AUTH_REQUIRED.includes(error.code));
