/**
 * Headers of NATS calls: case-insensitive lookup in requests, and the stream and error headers of responses.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { BusMessage } from '../../../foundation/nats/bus.ts';
import { problemOf } from '../../rest/routing/problem.ts';

export type Headers = Readonly<Record<string, string>>;

/** Header with a stream message's sequence number, starting at 1. */
export const SEQUENCE = 'Kvorum-Sequence';
/** Header that marks a stream's control messages: heartbeat and end. */
export const STREAM = 'Kvorum-Stream';
export const HEARTBEAT: Headers = { [STREAM]: 'heartbeat' };
export const END: Headers = { [STREAM]: 'end' };

/**
 * Returns a header's value, or undefined if it is absent. `name` must be lower case.
 * @throws KvError INVALID_ARGUMENT
 */
export function headerOf(message: BusMessage, name: string): string | undefined {
  try {
    // The library parses the headers on first use. A NATS server passes on whatever a client sends.
    const { headers } = message;
    const actualName = headers?.keys().find((key) => key.toLowerCase() === name);
    return actualName === undefined ? undefined : headers?.get(actualName);
  } catch (cause) {
    throw new KvError('INVALID_ARGUMENT', 'the headers of the message are malformed', { cause });
  }
}

/**
 * Returns the error headers of the NATS services protocol, plus the Kvorum headers that a client needs to
 * decide on a retry.
 */
export function errorHeaders(error: unknown): Headers {
  const { status, headers: ofProblem, body } = problemOf(error);
  const headers = {
    ...ofProblem,
    'Nats-Service-Error-Code': String(status),
    'Nats-Service-Error': String(body['detail']).replace(/\s+/g, ' '),
  };
  if (!('retryable' in body)) return headers;
  return {
    ...headers,
    'Kvorum-Code': String(body['code']),
    'Kvorum-Retryable': String(body['retryable']),
    'Kvorum-Maybe-Applied': String(body['maybeApplied']),
  };
}
