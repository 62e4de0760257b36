/**
 * The limits that an HTTP request meets before it reaches a handler, and the responses to one that exceeds
 * them.
 */

import { ByteWriter } from '../../wire/bytes/varint.ts';
import { SMALL_REQUEST_BYTES } from '../../wire/client/client_frames.ts';
import {
  type RequestBudget,
  type RequestSource,
  type Reservation,
  tooManyUploads,
} from '../admission/request_budget.ts';
import { MAX_FIELD_BYTES, MAX_HEAD_BYTES } from '../http2/request_head.ts';
import type { HttpHeaders, IncomingRequest } from './exchange.ts';

export const PROBLEM_TYPE = 'application/problem+json';

const problem = (status: number, detail: string, code = 'REQUEST_TOO_LARGE', retryable = false): string =>
  JSON.stringify({ status, code, detail, retryable, maybeApplied: false });

export const HEAD_TOO_LARGE = problem(
  431,
  `request head too large, allowed: at most ${MAX_FIELD_BYTES} bytes of headers, and ${MAX_HEAD_BYTES} bytes with the URL; POST /v1/txn takes keys in its body`,
);

const bodyTooLarge = (maxBodyBytes: number): string =>
  problem(413, `request body too large, allowed: at most ${maxBodyBytes} bytes`);

export const PIPELINE_FULL = problem(
  429,
  'too many pipelined requests on this connection; wait for the responses, then try again',
  'OVERLOADED',
  true,
);

export const overloadedProblem = ({ message }: Error): string => problem(429, message, 'OVERLOADED', true);

export const RETRY_SOON = { 'retry-after': '1' };

export interface BodyLimits {
  readonly maxBodyBytes: number;
  readonly budget: RequestBudget;
}

interface BodyOwner {
  readonly source: RequestSource;
  /** The `content-length`, if the request has one. */
  readonly declaredBytes: number | undefined;
  handle(body: IncomingRequest['body']): void;
  reject(status: number, problem: string, headers?: HttpHeaders): void;
}

/**
 * Collects a request body of either HTTP version within the limits of admission/request_budget.ts.
 *
 * Invariants:
 * - The handler is called once: with a small body when it is complete, and with a promise as soon as the body
 *   turns out large. It can therefore refuse a caller whose upload has hardly begun.
 * - After `release`, further bytes are dropped, and the promise never settles.
 */
export class BodyCollector {
  readonly #maxBodyBytes: number;
  readonly #reservation: Reservation;
  readonly #owner: BodyOwner;
  readonly #urlBytes: number;
  /** One growing buffer, because a list would hold an object for each part, which may be a single byte. */
  #bytes: ByteWriter | undefined;
  #isOver = false;
  #sizeBytes = 0;
  #resolveLarge: ((body: Buffer) => void) | undefined;

  /** @param urlBytes The URL is held until the body ends, and can be as long as a key. */
  constructor({ maxBodyBytes, budget }: BodyLimits, urlBytes: number, owner: BodyOwner) {
    this.#maxBodyBytes = maxBodyBytes;
    this.#reservation = budget.begin(owner.source);
    this.#urlBytes = urlBytes;
    this.#owner = owner;
  }

  push(bytes: Buffer, end: boolean): void {
    if (this.#isOver) return;
    this.#sizeBytes += bytes.length;
    const isLarge = this.#sizeBytes > SMALL_REQUEST_BYTES;
    if (this.#sizeBytes > this.#maxBodyBytes) return this.#reject(413, bodyTooLarge(this.#maxBodyBytes));
    const declaredBytes = end ? this.#sizeBytes : this.#owner.declaredBytes;
    const wholeBytes = declaredBytes && this.#urlBytes + Math.min(declaredBytes, this.#maxBodyBytes);
    if (end && !isLarge) this.#reservation.release();
    else if (!this.#reservation.update(this.#urlBytes + this.#sizeBytes, wholeBytes))
      return this.#reject(429, overloadedProblem(tooManyUploads()), RETRY_SOON);
    const isWhole = end && this.#sizeBytes === bytes.length;
    if (!isWhole && bytes.length > 0) {
      this.#bytes ??= new ByteWriter(bytes.length);
      this.#bytes.raw(bytes);
    }
    if (isLarge && this.#resolveLarge === undefined)
      this.#owner.handle(new Promise((resolve) => (this.#resolveLarge = resolve)));
    if (this.#isOver || !end) return;
    const all = this.#bytes?.view();
    const body = all === undefined ? bytes : Buffer.from(all.buffer, all.byteOffset, all.length);
    this.#isOver = true;
    if (this.#resolveLarge === undefined) this.#owner.handle(body);
    else this.#resolveLarge(body);
  }

  /** Call it when the request is answered or aborted. */
  release(): void {
    this.#isOver = true;
    this.#bytes = undefined;
    this.#reservation.release();
  }

  #reject(status: number, problem: string, headers?: HttpHeaders): void {
    this.release();
    this.#owner.reject(status, problem, headers);
  }
}
