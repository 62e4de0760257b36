/**
 * Request and response types for managing users and permissions. Keys use the stored encoding
 * (kv/model/keyspace.ts).
 */
import type { AuthChange, Grant } from '../../kv/model/auth_types.ts';

type WithPassword<Type extends 'userAdd' | 'userChangePassword'> = {
  readonly type: Type;
  readonly user: string;
  /** If undefined, the user cannot authenticate with a password. */
  readonly password: string | undefined;
};

/**
 * An auth change as the client sends it. The receiving node hashes any password before passing the change on.
 */
export type AuthRequest =
  | { readonly type: 'enable' }
  | WithPassword<'userAdd'>
  | WithPassword<'userChangePassword'>
  | Exclude<AuthChange, { readonly type: 'enable' | 'userAdd' | 'userChangePassword' }>;

export interface AuthStatus {
  readonly enabled: boolean;
  /** Incremented by every change to users or permissions. */
  readonly authRevision: number;
}
export interface UserInfo {
  readonly name: string;
  readonly roles: readonly string[];
}
export interface RoleInfo {
  readonly name: string;
  readonly grants: readonly Grant[];
}
