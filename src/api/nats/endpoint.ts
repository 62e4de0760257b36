/**
 * A NATS service endpoint and the statistics that discovery reports for it: requests, processing time and
 * errors.
 */
import { messageOf } from '../../foundation/errors.ts';

export interface EndpointStats {
  readonly num_requests: number;
  readonly num_errors: number;
  readonly last_error: string;
  /** Total processing time in nanoseconds. */
  readonly processing_time: number;
  readonly average_processing_time: number;
}

const NS_PER_MS = 1_000_000;

export class Endpoint {
  readonly name: string;
  readonly subject: string;
  #requests = 0;
  #errors = 0;
  #lastError = '';
  #processingMs = 0;

  constructor(name: string, subject: string) {
    this.name = name;
    this.subject = subject;
  }

  recordRequest(processingMs: number): void {
    this.#requests++;
    this.#processingMs += processingMs;
  }

  recordError(error: unknown): void {
    this.#errors++;
    this.#lastError = messageOf(error);
  }

  get stats(): EndpointStats {
    const processing = Math.round(this.#processingMs * NS_PER_MS);
    return {
      num_requests: this.#requests,
      num_errors: this.#errors,
      last_error: this.#lastError,
      processing_time: processing,
      average_processing_time: this.#requests === 0 ? 0 : Math.round(processing / this.#requests),
    };
  }
}
