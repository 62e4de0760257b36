/**
 * Limits enforced during apply. They must not depend on local settings, because every node and every replay
 * must produce the same result.
 *
 * Sizes and counts visible in the command itself are checked against the settings when the request arrives.
 * Apply checks only the constants below, which no setting can exceed.
 *
 * Limits that depend on the state, such as keys per range or the number of leases, are in
 * `StateMachineLimits`. The proposing leader writes its settings into the log entry
 * (wire/commands/entry_codec.ts), and every node applies the entry with them.
 */

import type { RecordHeader, StoredRecord } from '../../foundation/record.ts';
import type { AuthLimits } from './auth_types.ts';

export interface SessionLimits {
  readonly maxSessions: number;
  /** A session with no writes for this long can be evicted for a new one. */
  readonly sessionIdleMs: number;
}

/** The settings that affect the outcome of a command. */
export interface StateMachineLimits extends SessionLimits, AuthLimits {
  /** Maximum total size of the records in one result. */
  readonly maxCommandBytes: number;
  readonly maxDeleteRangeKeys: number;
  readonly maxLeases: number;
  /** Maximum number of keys attached to one lease. */
  readonly maxLeaseKeys: number;
  /** Shorter requested lease TTLs are raised to this value. */
  readonly minLeaseTtlMs: number;
}

export const MAX_KEY_BYTES = 64 * 1024;
export const MAX_VALUE_BYTES = 8 * 1024 * 1024;
/** Maximum number of operations or compares in a transaction, including nested ones. */
export const MAX_TXN_OPERATIONS = 100_000;
/** Maximum nesting depth of transactions. Also bounds recursion in the decoder. */
export const MAX_TXN_DEPTH = 32;
/** Maximum number of unacknowledged writes per session. Bounds the session's memory. */
export const MAX_SESSION_RESULTS = 100_000;

/**
 * Maximum bytes that one log entry may write beyond its payload, such as range tombstones and rewritten
 * values. An entry must fit in one memtable, which has 1 GiB of headroom; payload plus this limit stays well
 * below that. Affects the replicated state, so it must be equal on all nodes.
 */
export const MAX_WRITE_AMPLIFICATION_BYTES = 256 * 1024 * 1024;

/**
 * Default limits on sessions, leases, users and roles from before log entries carried limits. Never change
 * these: replaying old entries depends on them.
 */
const LEGACY_TABLE_LIMITS = {
  maxSessions: 10_000,
  sessionIdleMs: 24 * 3_600_000,
  maxLeases: 1_000_000,
  maxUsers: 10_000,
  maxRoles: 10_000,
  maxRolesPerUser: 1_000,
  maxGrantsPerRole: 1_000,
  maxAuthBytes: 8 * 1024 * 1024,
} satisfies Partial<StateMachineLimits>;

/**
 * Returns the limits for entries from older builds, which carry none.
 *
 * Those builds used each node's own settings, and so does replay, because a rejected transaction must stay
 * rejected. However, the settings may have been lowered since, and later entries depend on the sessions,
 * leases and users created earlier. Those limits are therefore at least the old defaults.
 */
export function legacyEntryLimits(settings: StateMachineLimits): StateMachineLimits {
  const atLeast = (name: keyof typeof LEGACY_TABLE_LIMITS): number =>
    Math.max(settings[name], LEGACY_TABLE_LIMITS[name]);
  return {
    maxCommandBytes: settings.maxCommandBytes,
    maxDeleteRangeKeys: settings.maxDeleteRangeKeys,
    maxLeaseKeys: settings.maxLeaseKeys,
    minLeaseTtlMs: settings.minLeaseTtlMs,
    maxSessions: atLeast('maxSessions'),
    sessionIdleMs: atLeast('sessionIdleMs'),
    maxLeases: atLeast('maxLeases'),
    maxUsers: atLeast('maxUsers'),
    maxRoles: atLeast('maxRoles'),
    maxRolesPerUser: atLeast('maxRolesPerUser'),
    maxGrantsPerRole: atLeast('maxGrantsPerRole'),
    maxAuthBytes: atLeast('maxAuthBytes'),
  };
}

export const EMPTY_BYTES: Uint8Array = new Uint8Array(0);

/** Returns a record's size for byte limits: key, value and a fixed overhead. */
export function recordBytes(record: StoredRecord): number {
  return record.key.length + record.value.length + RECORD_OVERHEAD_BYTES;
}

export const RECORD_OVERHEAD_BYTES = 64;

/** Returns the bytes that deleting a key writes: one tombstone for the key and one per index row. */
export function tombstoneBytes({ key, expiresAtMs, lease }: RecordHeader): number {
  const rows = 1 + (expiresAtMs === 0 ? 0 : 1) + (lease === 0n ? 0 : 1);
  return rows * (key.length + RECORD_OVERHEAD_BYTES);
}
