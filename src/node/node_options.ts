/**
 * The options of `KvorumNode.start` (node.ts): the settings, and everything that a node needs from its
 * environment.
 *
 * A node creates no clock, disk or transport itself. A server passes real ones, and the simulator passes
 * simulated ones to the same code.
 */
import type { Transport } from '../../transports/transport.ts';
import type { KvError } from '../foundation/errors.ts';
import type { Logger } from '../foundation/observability/logger.ts';
import type { Tracer } from '../foundation/observability/tracing/tracer.ts';
import type { Ports, Timers } from '../foundation/ports.ts';
import type { Config, ConfigInput } from '../foundation/settings/config.ts';
import type { Member } from '../raft/types.ts';
import type { JwtTokens } from '../security/jwt/jwt_port.ts';
import type { Passwords } from '../security/passwords.ts';
import type { Disk } from '../storage/disk/disk.ts';
import type { MemtablePublisher } from '../storage/threads/memtable_publisher.ts';
import type { Identity } from './directory/identity.ts';

/** Supplies additional metrics for the node's status. */
export type MetricsSource = () => Readonly<Record<string, number>>;

/** The outcome of an automatic member replacement. */
export interface MemberReplaced {
  readonly member: Member;
  readonly by: Member;
  readonly silentMs: number;
  /**
   * Undefined on success. After an error with `maybeApplied`, another leader may have completed the change.
   */
  readonly error: KvError | undefined;
}

export interface NodeOptions {
  readonly path: string;
  readonly config: Config;
  /** The section `node` as the user gave it, which shows whether a limit on history was named. */
  readonly givenNodeSettings?: ConfigInput<number | string>['node'];
  /**
   * The clock, timers and randomness for Raft, the applier and storage. An exception in one of these timers
   * ends the process.
   */
  readonly ports: Ports;
  /**
   * The timers for work outside Raft, the applier and storage. If a callback throws, these timers log the
   * exception and keep the process alive (timer_boundary.ts). Default: `ports.timers`, so that tests see
   * every error.
   */
  readonly guardedTimers?: Timers | undefined;
  readonly disk: Disk;
  readonly logger: Logger;
  readonly version: string;
  readonly pid: number;
  readonly rssBytes: () => number;
  /**
   * Returns the CPU time that the process has used, to distinguish a busy node from one that gets too little
   * CPU.
   */
  readonly cpuMs?: (() => number) | undefined;
  /** Creates the node's identity if the directory is new. */
  readonly create: () => Promise<Identity>;
  /** Creates the peer transport once the identity is known. */
  readonly transport: (identity: Identity) => Transport;
  /**
   * True if other nodes may know this node's peer address, because a cluster member whose directory was wiped
   * may have used it. A new single node then waits briefly before it bootstraps, to see whether former peers
   * dial it (checks/fork_check.ts).
   */
  readonly hasKnownAddress?: boolean | undefined;
  /** The address scheme of the custom transport, if the node has one. */
  readonly customScheme?: string | undefined;
  /** Client endpoints to report in the node's status. */
  readonly endpoints: readonly string[];
  readonly batching: 'turn' | 'io';
  /**
   * True for an embedded store, which runs inside the application's process. If it fails, no supervisor
   * restarts it and no other member takes over.
   */
  readonly embedded?: boolean | undefined;
  /** The password hasher. Defaults to scrypt, run off the main thread. */
  readonly passwords?: Passwords | undefined;
  /** Enables JSON Web Tokens. By default the node uses simple tokens. */
  readonly jwt?: JwtTokens | undefined;
  /** Traces writes that peers forward with a trace context. */
  readonly tracer?: Tracer | undefined;
  /** Shares the engine's memory with reader threads. */
  readonly publisher?: MemtablePublisher | undefined;
  /** Additional metrics for the node's status. */
  readonly metrics?: MetricsSource | undefined;
  /** Called on the leader after an automatic member replacement. */
  readonly onReplaced?: ((change: MemberReplaced) => void) | undefined;
  /**
   * Called when the node stops on its own: with the error after a failure, or with undefined after removal
   * from the cluster.
   */
  readonly onEnd: (error: KvError | undefined) => void;
}
