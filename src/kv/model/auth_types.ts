/**
 * Types for replicated users, roles and permissions, shared by the state machine, the codecs and the service.
 *
 * The model follows etcd: a user has roles, a role has grants, and a grant permits access to a key or range.
 * Access without a grant is denied. The `root` role allows everything. Names are Unicode text. Keys are
 * stored keys (keyspace.ts).
 */

/**
 * Name of the superuser and of the role with all permissions. That user must have that role before auth can
 * be enabled.
 */
export const ROOT = 'root';

export const MAX_NAME_BYTES = 256;
/** Maximum size of a password hash, including its parameters (security/passwords.ts). */
export const MAX_HASH_BYTES = 256;
export const SECRET_BYTES = 32;

/** What `auth.grant` allows a role to do with keys. */
export type PermissionKind = 'read' | 'write' | 'readwrite';

export interface Grant {
  readonly kind: PermissionKind;
  readonly key: Uint8Array;
  /** If set, the grant covers the range [key, end). */
  readonly end: Uint8Array | undefined;
}

export interface UserState {
  readonly name: string;
  /** Undefined if the user cannot authenticate with a password. */
  readonly passwordHash: Uint8Array | undefined;
  /** Unique across users. A password change or a rotation replaces it, which invalidates earlier tokens. */
  readonly generation: number;
  /** Sorted by name. */
  readonly roles: readonly string[];
}

export interface RoleState {
  readonly name: string;
  /** Sorted and unique by (key, end). */
  readonly grants: readonly Grant[];
}

/** The complete replicated auth state. */
export interface AuthState {
  readonly enabled: boolean;
  /** Starts at 1 and increments with every change. */
  readonly revision: number;
  readonly lastGeneration: number;
  /** The secret for signing tokens. Empty until auth is first enabled. */
  readonly secret: Uint8Array;
  /** Sorted by name. */
  readonly users: readonly UserState[];
  /** Sorted by name. */
  readonly roles: readonly RoleState[];
  /** The owner of each open client session, sorted by session ID. */
  readonly sessions: readonly { readonly session: number; readonly user: string }[];
}

/**
 * An administrative change to the auth state. Hashes and secrets are generated before the proposal, so
 * passwords never reach the log.
 */
export type AuthChange =
  | { readonly type: 'enable'; readonly secret: Uint8Array }
  | { readonly type: 'disable' }
  /** Replaces the secret and every user's generation, which ends all tokens that nodes have issued. */
  | { readonly type: 'rotate'; readonly secret: Uint8Array }
  | { readonly type: 'userAdd'; readonly user: string; readonly passwordHash: Uint8Array | undefined }
  | { readonly type: 'userDelete'; readonly user: string }
  | {
      readonly type: 'userChangePassword';
      readonly user: string;
      readonly passwordHash: Uint8Array | undefined;
    }
  | { readonly type: 'userGrantRole'; readonly user: string; readonly role: string }
  | { readonly type: 'userRevokeRole'; readonly user: string; readonly role: string }
  | { readonly type: 'roleAdd'; readonly role: string }
  | { readonly type: 'roleDelete'; readonly role: string }
  | { readonly type: 'roleGrant'; readonly role: string; readonly grant: Grant }
  | {
      readonly type: 'roleRevoke';
      readonly role: string;
      readonly key: Uint8Array;
      readonly end: Uint8Array | undefined;
    };

export interface AuthLimits {
  readonly maxUsers: number;
  readonly maxRoles: number;
  readonly maxRolesPerUser: number;
  readonly maxGrantsPerRole: number;
  /** Maximum total size of all names, hashes and keys. */
  readonly maxAuthBytes: number;
}
