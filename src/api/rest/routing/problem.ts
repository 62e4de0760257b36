/** Formats errors as `application/problem+json` (RFC 9457), with the Kvorum error code and retry hints. */
import { type ErrorCode, KvError, messageOf, shortened } from '../../../foundation/errors.ts';
import type { HttpHeaders, HttpResponse } from '../../http/exchange.ts';
import { PROBLEM_TYPE } from '../../http/request_limits.ts';

/** Header with the store's revision on the responding node. */
export const REVISION_HEADER = 'kvorum-revision';
const RETRY_AFTER_SECONDS = '1';
/** Over NATS the detail is a header, too, which must fit beside the largest payload. */
const MAX_DETAIL_LENGTH = 800;

const STATUS: Partial<Record<ErrorCode, number>> = {
  INVALID_ARGUMENT: 400,
  DUPLICATE_KEY: 400,
  TOO_MANY_OPERATIONS: 400,
  TXN_TOO_DEEP: 400,
  FUTURE_REVISION: 400,
  PROTOCOL: 400,
  LEASE_TTL_TOO_LARGE: 400,
  ROLE_EMPTY: 400,
  INVALID_AUTH_MANAGEMENT: 400,
  UNAUTHENTICATED: 401,
  USER_EMPTY: 401,
  AUTH_FAILED: 401,
  PERMISSION_DENIED: 403,
  NOT_FOUND: 404,
  KEY_NOT_FOUND: 404,
  LEASE_NOT_FOUND: 404,
  MEMBER_NOT_FOUND: 404,
  USER_NOT_FOUND: 404,
  ROLE_NOT_FOUND: 404,
  ROLE_NOT_GRANTED: 404,
  PERMISSION_NOT_GRANTED: 404,
  USER_EXISTS: 409,
  ROLE_EXISTS: 409,
  ROOT_USER_NOT_FOUND: 409,
  ROOT_ROLE_NOT_GRANTED: 409,
  MEMBER_EXISTS: 409,
  MEMBERSHIP_CHANGE_IN_PROGRESS: 409,
  LEARNER_NOT_READY: 409,
  MEMBER_UNAVAILABLE: 409,
  AUTH_NOT_ENABLED: 409,
  LEASE_FULL: 409,
  LEASE_EXISTS: 409,
  LEASE_EXPIRED: 409,
  NOT_ELECTED: 409,
  JOB_LOST: 409,
  UNIQUE_VIOLATION: 409,
  CONFLICT: 409,
  IMPORT_UNFINISHED: 409,
  COMPACTED: 410,
  SESSION_EXPIRED: 410,
  KEY_TOO_LARGE: 413,
  VALUE_TOO_LARGE: 413,
  REQUEST_TOO_LARGE: 413,
  FRAME_TOO_LARGE: 413,
  OVERLOADED: 429,
  RATE_LIMITED: 429,
  QUOTA_EXCEEDED: 507,
  NO_SPACE: 507,
  ALARM_NO_SPACE: 507,
  UNSUPPORTED: 501,
  CLOSED: 503,
  NO_LEADER: 503,
  NOT_LEADER: 503,
  UNAVAILABLE: 503,
  AUTH_STALE: 503,
  TIMEOUT: 504,
};

/** An unknown route is not NOT_FOUND, which clients take for a missing key. */
const HTTP_CODES = {
  400: 'INVALID_ARGUMENT',
  404: 'UNSUPPORTED',
  405: 'UNSUPPORTED',
  412: 'PRECONDITION_FAILED',
} as const;

/** An HTTP-level error, such as an unknown route. Its code follows from its status. */
export class HttpProblem extends Error {
  readonly status: keyof typeof HTTP_CODES;
  readonly headers: HttpHeaders;

  constructor(status: keyof typeof HTTP_CODES, detail: string, headers: HttpHeaders = {}) {
    super(detail);
    this.status = status;
    this.headers = headers;
  }
}

/** @param isScript A page's script has its own login, which a `Basic` challenge would cover with a dialog. */
export function sendProblem(response: HttpResponse, error: unknown, isScript = false): void {
  const { status, headers, body } = problemOf(error);
  const challenge = isScript && status === 401 && { 'www-authenticate': 'Bearer realm="kvorum"' };
  response.send(status, PROBLEM_TYPE, JSON.stringify(body), { ...headers, ...challenge });
}

export interface Problem {
  readonly status: number;
  readonly headers: HttpHeaders;
  readonly body: Readonly<Record<string, unknown>>;
}

export function problemOf(error: unknown): Problem {
  const detail = shortened(messageOf(error), MAX_DETAIL_LENGTH);
  if (error instanceof HttpProblem) {
    const { status, headers } = error;
    const body = { status, code: HTTP_CODES[status], detail, retryable: false, maybeApplied: false };
    return { status, headers, body };
  }
  if (!(error instanceof KvError))
    return { status: 500, headers: {}, body: { status: 500, code: 'INTERNAL', detail } };
  const { code, retryable, maybeApplied, details } = error;
  const status = STATUS[code] ?? 500;
  const headers: Record<string, string> = {};
  if (status === 429 || status === 503) headers['retry-after'] = RETRY_AFTER_SECONDS;
  if (code === 'NOT_FOUND' && details['revision'] !== undefined)
    headers[REVISION_HEADER] = String(details['revision']);
  if (status === 401) headers['www-authenticate'] = 'Basic realm="kvorum"';
  const shown = (code === 'PERMISSION_DENIED' || code === 'FRAME_TOO_LARGE') && { details };
  return { status, headers, body: { status, code, detail, retryable, maybeApplied, ...shown } };
}
