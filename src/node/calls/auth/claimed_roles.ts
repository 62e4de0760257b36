/**
 * Creates users from an external token issuer on first use and syncs their roles with the token's claims.
 *
 * Invariants:
 * - Only the necessary changes are made, and all go through the log.
 * - The root user and users with a password are never changed.
 * - The root role and unknown roles are never granted.
 * - A token older than the user's newest one seen on this node changes nothing.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { AuthTable } from '../../../kv/auth/auth.ts';
import { type AuthChange, ROOT, type UserState } from '../../../kv/model/auth_types.ts';
import type { CheckedToken } from '../../../security/jwt/jwt_port.ts';

const MAX_TRACKED_USERS = 10_000;
/** Ignored errors. They occur when other nodes make the same changes for the same token. */
const CONCURRENT_CHANGE_CODES: ReadonlySet<string> = new Set([
  'USER_EXISTS',
  'USER_NOT_FOUND',
  'ROLE_NOT_FOUND',
  'ROLE_NOT_GRANTED',
]);

export class ClaimedRoles {
  readonly #auth: AuthTable;
  readonly #change: (change: AuthChange) => Promise<void>;
  /** Issue time of the newest token seen for each user. */
  readonly #latestIssuedAtMs = new Map<string, number>();

  /** @param change proposes an auth change under the cluster's identity */
  constructor(auth: AuthTable, change: (change: AuthChange) => Promise<void>) {
    this.#auth = auth;
    this.#change = change;
  }

  /**
   * Syncs a user's roles with a token's claims. Returns true if any change was needed.
   * @throws KvError
   */
  async syncRoles({ user: name, roles, issuedAtMs }: CheckedToken): Promise<boolean> {
    if (roles === undefined || name === ROOT || issuedAtMs < (this.#latestIssuedAtMs.get(name) ?? 0))
      return false;
    this.#recordIssueTime(name, issuedAtMs);
    const wanted = [...new Set(roles)].filter((role) => role !== ROOT && this.#auth.role(role) !== undefined);
    const changes = changesFor(name, this.#auth.user(name), wanted);
    for (const change of changes) {
      try {
        await this.#change(change);
      } catch (error) {
        if (!(error instanceof KvError && CONCURRENT_CHANGE_CODES.has(error.code))) throw error;
      }
    }
    return changes.length > 0;
  }

  #recordIssueTime(name: string, issuedAtMs: number): void {
    this.#latestIssuedAtMs.delete(name);
    this.#latestIssuedAtMs.set(name, issuedAtMs);
    if (this.#latestIssuedAtMs.size <= MAX_TRACKED_USERS) return;
    const [oldest] = this.#latestIssuedAtMs.keys();
    this.#latestIssuedAtMs.delete(oldest!);
  }
}

/**
 * Returns the changes that leave the user with exactly the `wanted` roles. Does not create a user without
 * roles.
 */
function changesFor(name: string, user: UserState | undefined, wanted: readonly string[]): AuthChange[] {
  if (user?.passwordHash !== undefined) return [];
  const { roles = [] } = user ?? {};
  const changes: AuthChange[] = [];
  if (user === undefined && wanted.length > 0)
    changes.push({ type: 'userAdd', user: name, passwordHash: undefined });
  for (const role of roles)
    if (!wanted.includes(role)) changes.push({ type: 'userRevokeRole', user: name, role });
  for (const role of wanted)
    if (!roles.includes(role)) changes.push({ type: 'userGrantRole', user: name, role });
  return changes;
}
