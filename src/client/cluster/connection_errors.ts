/** Explains why a connection failed. A failure before the node's WELCOME often means a wrong port. */
import { KvError } from '../../foundation/errors.ts';
import { asKvError } from '../../wire/error_codec.ts';

const USE_CLIENT_PORT = "connect to a node's client port (server.clientListen, 7400 by default)";

/** Passes a KvError through, because some transports report a more specific error. */
export const connectionError = (cause: Error): KvError =>
  cause instanceof KvError ? cause : new KvError('UNAVAILABLE', cause.message, { cause });

export function closedError(isGreeted: boolean): KvError {
  const hint = isGreeted ? '' : ` before the handshake; if this is the peer port, ${USE_CLIENT_PORT}`;
  return new KvError('UNAVAILABLE', `the node closed the connection${hint}`);
}

/**
 * The error is retryable, because a proxy may answer in place of a node that is down.
 * @param greeting The bytes that arrived in place of WELCOME, or undefined after the handshake.
 */
export function unreadableError(error: unknown, greeting: Uint8Array | undefined): KvError {
  const cause = asKvError(error);
  if (greeting === undefined)
    return new KvError('UNAVAILABLE', `the node sent what cannot be read: ${cause.message}`, { cause });
  const problem =
    String.fromCharCode(...greeting.subarray(0, 5)) === 'HTTP/'
      ? "the port speaks HTTP (etcd's API, probes and metrics, or a proxy)"
      : `the port does not speak Kvorum's protocol (${cause.message})`;
  return new KvError('UNAVAILABLE', `${problem}: ${USE_CLIENT_PORT}`, { cause });
}
