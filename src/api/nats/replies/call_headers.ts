/** Headers of calls over NATS: those of requests, in any spelling, and those by which answers report errors. */
import { KvError } from '../../../errors.ts';
import type { BusMessage } from '../../../nats/bus.ts';
import { problemOf } from '../../rest/routing/problem.ts';

/** A header has to fit beside the largest answer. */
const MAX_TEXT_LENGTH = 800;

export type Headers = Readonly<Record<string, string>>;

/** Number of a message of a stream, from 1. */
export const SEQUENCE = 'Kvorum-Sequence';
/** What a message of a stream is, where it is no data. */
export const STREAM = 'Kvorum-Stream';
export const HEARTBEAT: Headers = { [STREAM]: 'heartbeat' };
export const END: Headers = { [STREAM]: 'end' };

/** Takes the name in lower case; undefined: not there. */
export function headerOf({ headers }: BusMessage, name: string): string | undefined {
  const written = headers?.keys().find((key) => key.toLowerCase() === name);
  return written === undefined ? undefined : headers?.get(written);
}

/** As the services protocol of NATS has them, and beside them what a program needs for a retry. */
export function errorHeaders(error: unknown): Headers {
  const { status, headers: ofProblem, body } = problemOf(error);
  const headers = {
    ...ofProblem,
    'Nats-Service-Error-Code': String(status),
    'Nats-Service-Error': String(body['detail']).replace(/\s+/g, ' ').slice(0, MAX_TEXT_LENGTH),
  };
  if (!(error instanceof KvError)) return headers;
  return {
    ...headers,
    'Kvorum-Code': error.code,
    'Kvorum-Retryable': String(error.retryable),
    'Kvorum-Maybe-Applied': String(error.maybeApplied),
  };
}
