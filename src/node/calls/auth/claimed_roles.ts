/**
 * Users of an outside issuer: made when they first come, with the roles that their token claims.
 *
 * Invariants: ordinary changes through the log, no more than it takes; root and users with a password stay as they are; the role root is never given, nor one that the store does not have; an older
 * token than one seen here changes nothing.
 */
import { KvError } from '../../../errors.ts';
import type { AuthTable } from '../../../kv/auth/auth.ts';
import { type AuthChange, ROOT, type UserState } from '../../../kv/model/auth_types.ts';
import type { CheckedToken } from '../../../security/jwt/jwt_port.ts';

const MAX_REMEMBERED = 10_000;
/** Other nodes make the same changes for the same token. */
const MADE_BY_OTHERS: ReadonlySet<string> = new Set([
  'USER_EXISTS',
  'USER_NOT_FOUND',
  'ROLE_NOT_FOUND',
  'ROLE_NOT_GRANTED',
]);

export class ClaimedRoles {
  readonly #auth: AuthTable;
  readonly #change: (change: AuthChange) => Promise<void>;
  /** When the newest token of a user was issued. */
  readonly #newest = new Map<string, number>();

  /** `change` puts one through the log, as the cluster's own. */
  constructor(auth: AuthTable, change: (change: AuthChange) => Promise<void>) {
    this.#auth = auth;
    this.#change = change;
  }

  /** Gives a user the roles that a token claims; true: something was changed. @throws KvError */
  async follow({ user: name, roles, issuedAtMs }: CheckedToken): Promise<boolean> {
    if (roles === undefined || name === ROOT || issuedAtMs < (this.#newest.get(name) ?? 0)) return false;
    this.#remember(name, issuedAtMs);
    const wanted = [...new Set(roles)].filter((role) => role !== ROOT && this.#auth.role(role) !== undefined);
    const changes = changesFor(name, this.#auth.user(name), wanted);
    for (const change of changes) {
      try {
        await this.#change(change);
      } catch (error) {
        if (!(error instanceof KvError && MADE_BY_OTHERS.has(error.code))) throw error;
      }
    }
    return changes.length > 0;
  }

  #remember(name: string, issuedAtMs: number): void {
    this.#newest.delete(name);
    this.#newest.set(name, issuedAtMs);
    if (this.#newest.size <= MAX_REMEMBERED) return;
    const [oldest] = this.#newest.keys();
    this.#newest.delete(oldest!);
  }
}

/** Nobody is made who could do nothing. */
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
