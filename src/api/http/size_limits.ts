/** The responses to requests that exceed a size limit before they reach a handler. */
import { MAX_FIELD_BYTES, MAX_HEAD_BYTES } from '../http2/request_head.ts';

export const PROBLEM_TYPE = 'application/problem+json';

const problem = (status: number, detail: string, code = 'REQUEST_TOO_LARGE', retryable = false): string =>
  JSON.stringify({ status, code, detail, retryable, maybeApplied: false });

export const HEAD_TOO_LARGE = problem(
  431,
  `request head too large, allowed: at most ${MAX_FIELD_BYTES} bytes of headers, and ${MAX_HEAD_BYTES} bytes with the URL; POST /v1/txn takes keys in its body`,
);

export const bodyTooLarge = (maxBodyBytes: number): string =>
  problem(413, `request body too large, allowed: at most ${maxBodyBytes} bytes`);

export const PIPELINE_FULL = problem(
  429,
  'too many pipelined requests on this connection; wait for the responses, then try again',
  'OVERLOADED',
  true,
);

export const TOO_MANY_UPLOADS = problem(
  429,
  'too many bytes of incomplete requests; try again',
  'OVERLOADED',
  true,
);
