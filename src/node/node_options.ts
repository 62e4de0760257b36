/** What a node is made with. */
import type { Transport } from '../../transports/transport.ts';
import type { Config } from '../config.ts';
import type { KvError } from '../errors.ts';
import type { Logger } from '../observability/logger.ts';
import type { Tracer } from '../observability/tracing/tracer.ts';
import type { Ports } from '../ports.ts';
import type { JwtTokens } from '../security/jwt/jwt_port.ts';
import type { Passwords } from '../security/passwords.ts';
import type { Disk } from '../storage/disk/disk.ts';
import type { SharedReads } from '../storage/shared/shared_reads.ts';
import type { MemberReplaced } from './background/member_replacement.ts';
import type { Identity } from './directory/identity.ts';
import type { MetricsSource } from './health.ts';

export interface NodeOptions {
  readonly path: string;
  readonly config: Config;
  readonly ports: Ports;
  readonly disk: Disk;
  readonly logger: Logger;
  readonly version: string;
  readonly pid: number;
  readonly rssBytes: () => number;
  /** Who to be when the directory is new. */
  readonly create: () => Promise<Identity>;
  /** Made once the node knows who it is. */
  readonly transport: (identity: Identity) => Transport;
  /** Where clients reach this node, for statuses. */
  readonly endpoints: readonly string[];
  readonly batching: 'turn' | 'io';
  /** The node is part of its caller's program: when it fails, nobody starts it again or answers in its place. */
  readonly embedded?: boolean | undefined;
  /** How passwords are hashed. Default: scrypt, on other threads. */
  readonly passwords?: Passwords | undefined;
  /** Where tokens are JSON Web Tokens. Default: they are the simple ones. */
  readonly jwt?: JwtTokens | undefined;
  /** For writes that other nodes forward with their traces. */
  readonly tracer?: Tracer | undefined;
  /** For the threads that read the engine's memory beside this one. */
  readonly shared?: SharedReads | undefined;
  /** More for the metrics of its status. */
  readonly metrics?: MetricsSource | undefined;
  /** This node led when the cluster replaced a member by itself. */
  readonly onReplaced?: ((change: MemberReplaced) => void) | undefined;
  /** The node has ended by itself: a failure, or it was removed from the cluster (no error). */
  readonly onEnd: (error: KvError | undefined) => void;
}
