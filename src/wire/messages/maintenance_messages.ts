/** Requests and answers of what looks after the store (docs/operations.md). Byte forms: maintenance_codec.ts, client_maintenance_codec.ts. */

import type { Alarm } from '../../kv/model/maintenance_command.ts';
import type { QuotaLimits } from '../../kv/model/quota_command.ts';

export interface CompactRequest {
  readonly revision: number;
  /** Answer only when the node asked has flushed what there was, so that its tree drops what may go. */
  readonly physical: boolean;
}

export interface HashRequest {
  /** 0: the newest. */
  readonly revision: number;
  /** History below it does not count; 0: as far as the node has compacted. */
  readonly compactRevision: number;
}
/** What is to be read between two revisions, as one number: equal wherever the two and the history are, however much of what may go has gone. */
export interface KeyHash {
  readonly revision: number;
  readonly compactRevision: number;
  /** SHA-256 in hexadecimal. */
  readonly hash: string;
  /** What went into it. */
  readonly versions: number;
}
export interface MemberHash {
  readonly id: number;
  /** undefined: the member gave none. */
  readonly hash: KeyHash | undefined;
  /** Why it gave none. */
  readonly problem: string;
}
/** All at one revision. */
export interface ClusterHash {
  readonly revision: number;
  readonly compactRevision: number;
  readonly members: readonly MemberHash[];
  /** Those whose hash is not that of most; where none is, all of them. The alarm CORRUPT is raised for each. */
  readonly differing: readonly number[];
}

export interface AlarmsResponse {
  readonly revision: number;
  readonly alarms: readonly Alarm[];
}

/** A quota and what lies under its prefix. */
export interface QuotaUsage extends QuotaLimits {
  /** A stored key. */
  readonly prefix: Uint8Array;
  /** False: what lies there is still being counted; the quota is not enforced yet, and the numbers are 0. */
  readonly counted: boolean;
  readonly bytes: number;
  readonly keys: number;
}
/** By prefix. */
export interface QuotasResponse {
  readonly revision: number;
  readonly quotas: readonly QuotaUsage[];
}
/** Sets a quota; without limits it is removed. */
export interface QuotaRequest {
  readonly prefix: Uint8Array;
  readonly limits: QuotaLimits | undefined;
}

/** What comes before the bytes of a snapshot. */
export interface SnapshotHead {
  /** What it shows. */
  readonly revision: number;
  /** Of all that follows. */
  readonly sizeBytes: number;
}

/** What a member runs. */
export interface MemberUpgrade {
  readonly id: number;
  readonly peerAddress: string;
  /** Empty: it has not answered since the start of the node that was asked. */
  readonly release: string;
  /** What that release knows (node/upgrade/features.ts); 0 is 0.1.0. */
  readonly level: number;
  /** Why it did not answer this time, so that the rest is what it said last; empty: it did. */
  readonly problem: string;
}
/** How far a cluster has come from one release to the next (docs/upgrading.md). */
export interface UpgradeStatus {
  /** In force: what is newer is not used yet, so that nodes of that level can take part. */
  readonly level: number;
  /** What the node that was asked knows, and the level that finishing raises to. */
  readonly knownLevel: number;
  readonly members: readonly MemberUpgrade[];
  /** What is not used yet. */
  readonly heldBack: readonly string[];
  /** What is to be done or waited for; empty: nothing. */
  readonly waitingFor: string;
}
