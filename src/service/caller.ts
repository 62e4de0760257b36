/** Describes the connection that a call arrived on. All calls of a connection share one `Caller` object. */

import type { CompactionRules } from '../kv/compaction.ts';

/**
 * The API that a call arrived through. 'kvorum' is the native binary protocol, 'json' is etcd's JSON gateway,
 * and 'process' is `server.store`.
 */
export type ApiName = 'kvorum' | 'grpc' | 'json' | 'rest' | 'nats' | 'process';

/** The connection that a `ServiceCall` arrived on. */
export interface Caller {
  /** The API that the client uses. */
  readonly door: ApiName;
  /** The remote host, or undefined if it is unknown, as with NATS. */
  readonly address: string | undefined;
  /** The common name of the client's certificate, which the TLS handshake has verified. */
  readonly certificateName: string | undefined;
  /** Whether the client came over TLS. */
  readonly encrypted: boolean;
  /** The history limits of a guest of a shared directory. Its type is internal. */
  readonly history?: CompactionRules | undefined;
}

/** The properties of a connection from which a listener builds a `Caller`. */
export interface RemoteEnd {
  readonly remoteAddress?: string | undefined;
  readonly certificateName?: string | undefined;
  readonly encrypted?: boolean | undefined;
}

export function callerOf(door: ApiName, { remoteAddress, certificateName, encrypted }: RemoteEnd): Caller {
  return { door, address: remoteAddress, certificateName, encrypted: encrypted === true };
}

/** NATS servers do not say who sent a message. */
export const NATS_CALLER: Caller = callerOf('nats', {});
