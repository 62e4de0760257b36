/**
 * What bounds a command when it is applied. None of it may follow from a node's settings: every node, at every start, must come to the same result.
 *
 * Sizes and counts that a command shows by itself are checked against the settings where a call comes in; apply knows the constants below, which no setting exceeds.
 * What only the state can tell (how many keys a range holds, how many leases there are) is bounded by StateMachineLimits: the proposing leader writes its
 * settings into the log entry (wire/commands/entry_limits.ts), and every node applies the entry by those.
 */
import type { AuthLimits } from './auth_types.ts';

export interface SessionLimits {
  readonly maxSessions: number;
  /** A session that wrote nothing for so long makes room for another. */
  readonly sessionIdleMs: number;
}

/** The settings that decide what a command does to the state. */
export interface StateMachineLimits extends SessionLimits, AuthLimits {
  /** Bounds the bytes of records in one result. */
  readonly maxCommandBytes: number;
  readonly maxDeleteRangeKeys: number;
  readonly maxLeases: number;
  /** Keys that may be attached to one lease. */
  readonly maxLeaseKeys: number;
  /** A lease that asks for less lives for this long. */
  readonly minLeaseTtlMs: number;
}

export const MAX_KEY_BYTES = 64 * 1024;
export const MAX_VALUE_BYTES = 8 * 1024 * 1024;
/** Operations (or comparisons, if they are more) of a transaction, those of nested ones included. */
export const MAX_TXN_OPERATIONS = 100_000;
/** The deepest nesting of transactions: bounds how deep decoding goes, too. */
export const MAX_TXN_DEPTH = 32;
/** The widest window of unacknowledged writes of a session: bounds what it allocates. */
export const MAX_SESSION_RESULTS = 100_000;

/**
 * What the commands of one entry of the log may write beyond what they carry: tombstones of ranges, values that are written again. An entry lies in one memtable, whose
 * memory ends 1 GiB beyond its size: what an entry carries and this stay well below. Part of the state's definition.
 */
export const MAX_WRITE_AMPLIFICATION_BYTES = 256 * 1024 * 1024;

/** How large sessions, leases, users and roles could grow by default before entries named their limits. Never to be changed: such entries are replayed by it. */
const OLD_TABLES = {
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
 * The limits of log entries that name none. Earlier builds wrote those, and each node applied them by its own settings. So do we: a transaction that was refused must stay
 * refused. But lower settings may be new, and later entries rest on the sessions, leases and users that earlier ones made: of those there may be as many as by default.
 */
export function limitsOfOldEntries(settings: StateMachineLimits): StateMachineLimits {
  const atLeast = (name: keyof typeof OLD_TABLES): number => Math.max(settings[name], OLD_TABLES[name]);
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
