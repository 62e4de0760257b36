/**
 * Request and response types of the maintenance API (docs/operations/deploy.md). Encoded by
 * maintenance_codec.ts and call_layouts.ts.
 */

import type { Alarm, QuotaLimits } from '../../kv/model/command.ts';

export interface CompactRequest {
  readonly revision: number;
  /**
   * If true, the node responds only after flushing its memtables, so that its tree can drop the compacted
   * versions.
   */
  readonly physical: boolean;
}

export interface HashRequest {
  /** Revision to hash, or 0 for the latest. */
  readonly revision: number;
  /** History below this revision is excluded. 0 uses the node's compact revision. */
  readonly compactRevision: number;
}
/**
 * A hash of all versions readable between two revisions. Nodes with the same history produce the same hash,
 * regardless of how far physical compaction has progressed.
 */
export interface KeyHash {
  readonly revision: number;
  readonly compactRevision: number;
  /** SHA-256 in hexadecimal. */
  readonly hash: string;
  /** Number of key versions hashed. */
  readonly versions: number;
}
export interface MemberHash {
  readonly id: number;
  /** Undefined if the member returned no hash. */
  readonly hash: KeyHash | undefined;
  /** Why the member returned no hash. */
  readonly problem: string;
}
/** The hashes of all members at the same revision. */
export interface ClusterHash {
  readonly revision: number;
  readonly compactRevision: number;
  readonly members: readonly MemberHash[];
  /**
   * Members whose hash differs from the majority's, or all of them if there is no majority. A CORRUPT alarm
   * is raised for each.
   */
  readonly differing: readonly number[];
}

export interface AlarmsResponse {
  readonly revision: number;
  readonly alarms: readonly Alarm[];
}

/** A quota and the current usage under its prefix. */
export interface QuotaUsage extends QuotaLimits {
  /** The prefix in stored key encoding. */
  readonly prefix: Uint8Array;
  /**
   * False while the initial count is running. Until it ends, the quota is not enforced, and `bytes` and
   * `keys` are 0.
   */
  readonly counted: boolean;
  readonly bytes: number;
  readonly keys: number;
}
/** All quotas, sorted by prefix. */
export interface QuotasResponse {
  readonly revision: number;
  readonly quotas: readonly QuotaUsage[];
}
/** Sets a quota, or removes it if `limits` is undefined. */
export interface QuotaRequest {
  readonly prefix: Uint8Array;
  readonly limits: QuotaLimits | undefined;
}

/** Header that precedes a snapshot's data. */
export interface SnapshotHead {
  /** Revision at which the snapshot was taken. */
  readonly revision: number;
  /** Size of the data after this header. */
  readonly sizeBytes: number;
}

/** A member's release and feature level. */
export interface MemberUpgrade {
  readonly id: number;
  readonly peerAddress: string;
  /** Empty if the member has not responded since the queried node started. */
  readonly release: string;
  /** Highest feature level that the release supports (node/upgrade/features.ts). 0 if unknown. */
  readonly level: number;
  /**
   * Why the member did not respond, or empty if it did. If set, the other fields hold its last known values.
   */
  readonly problem: string;
}
/** Progress of a cluster's rolling upgrade (docs/operations/upgrading.md). */
export interface UpgradeStatus {
  /** The active feature level. Newer features stay disabled, so that nodes at this level can participate. */
  readonly level: number;
  /** Highest level that the queried node supports. Finishing the upgrade raises `level` to it. */
  readonly knownLevel: number;
  readonly members: readonly MemberUpgrade[];
  /** Features that are not enabled yet. */
  readonly heldBack: readonly string[];
  /** The action or condition that the upgrade is waiting for. Empty if there is none. */
  readonly waitingFor: string;
}
