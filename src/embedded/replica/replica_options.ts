/** The options of `open` that make a store a replica. */
import type { ConnectOptions } from '../../client/connect_with.ts';
import { ANY, type Rules } from '../../client/requests/known_options.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import type { CopyProgress } from './log_follower.ts';

/** The options of `open` that make the store a replica of a cluster. */
export interface ReplicaOptions {
  /**
   * Makes the store a replica of the cluster at these endpoints (HOST:PORT): reads are served from a copy in
   * `path`, and writes go to the leader. `open` resolves when the copy is current. A string may list several
   * endpoints, separated by commas. A reopened replica fetches only what it has missed, if the cluster's log
   * still has that.
   */
  readonly join?: string | readonly string[];
  /** Credentials, TLS and timeout for `join`. With authentication, the user needs the action `replica`. */
  readonly joinAs?: Pick<ConnectOptions, 'tls' | 'user' | 'password' | 'token' | 'timeoutMs'> | undefined;
  /**
   * How far a replica's `sequential` and `eventual` reads may lag before they fail with STALE. The default is
   * 10 seconds, the minimum 100 ms, and `Infinity` means no bound.
   */
  readonly maxStaleMs?: number | undefined;
  /** Called while a replica downloads the cluster's data. */
  readonly onProgress?: ((progress: CopyProgress) => void) | undefined;
}

const MIN_STALE_MS = 100;

export const REPLICA_RULES: Rules<ReplicaOptions> = {
  join: {
    allowed: 'one or more endpoints, such as "10.0.0.1:7400,10.0.0.2:7400"',
    accepts: (value) => (typeof value === 'string' || Array.isArray(value)) && value.length > 0,
  },
  joinAs: ANY,
  maxStaleMs: {
    allowed: `milliseconds from ${MIN_STALE_MS}`,
    accepts: (value) => typeof value === 'number' && value >= MIN_STALE_MS,
  },
  onProgress: { allowed: 'a function', accepts: (value) => typeof value === 'function' },
};

/** @throws KvError INVALID_ARGUMENT if `join` is undefined, as it is when a variable is not set */
export function isReplica(options: ReplicaOptions): boolean {
  if (options.join !== undefined) return true;
  for (const name of ['joinAs', 'maxStaleMs', 'onProgress'] as const)
    if (options[name] !== undefined)
      throw invalidArgument(`${name} applies only to a replica: set join to the cluster's endpoints`);
  if ('join' in options)
    throw invalidArgument(
      "join is undefined: set it to the cluster's endpoints, or omit it for a store of its own",
    );
  return false;
}
