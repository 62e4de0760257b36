/**
 * The replicated table of users, roles and permissions.
 *
 * Invariants:
 * - The state depends only on the changes applied in log order, so it is equal on all nodes.
 * - A rejected change has no effect.
 * - Every accepted change except a no-op increments `revision`, which invalidates earlier permission checks.
 * - Item counts and total size are bounded.
 * - Stored data is copied and never aliases a command's buffer.
 */
import { compareKeys, keyAfter } from '../../foundation/record.ts';
import {
  type AuthChange,
  type AuthLimits,
  type AuthState,
  type Grant,
  MAX_HASH_BYTES,
  MAX_NAME_BYTES,
  ROOT,
  type RoleState,
  SECRET_BYTES,
  type UserState,
} from '../model/auth_types.ts';
import type { Refusal } from '../model/command.ts';

/** A user's effective permissions, merged from all of the user's roles. */
export interface UserPermissions {
  /** True if the user has the root role, which allows everything. */
  readonly root: boolean;
  readonly read: RangeSet;
  readonly write: RangeSet;
}

type ChangeOf<Type extends AuthChange['type']> = Extract<AuthChange, { type: Type }>;

const FIRST_AUTH_REVISION = 1;
const NO_BYTES = new Uint8Array(0);
/** The result of a change: applied, a no-op (`idle`), or rejected. */
type Outcome = 'changed' | 'idle' | Refusal;

export class AuthTable {
  /** Called after every change, and after a restore. Must not throw. */
  onChange: (() => void) | undefined = undefined;
  readonly sessionOwners: SessionOwners;

  private readonly users = new Map<string, UserState>();
  private readonly roles = new Map<string, RoleState>();
  /** Cache of effective permissions by user. Filled on demand and cleared on every change. */
  private readonly permissions = new Map<string, UserPermissions>();
  private isEnabled = false;
  private currentRevision = FIRST_AUTH_REVISION;
  private lastGeneration = 0;
  private signingSecret: Uint8Array = NO_BYTES;
  private sizeBytes = 0;

  constructor(sessionOpen: (session: number) => boolean) {
    this.sessionOwners = new SessionOwners(sessionOpen);
  }

  /** Whether permissions are enforced. */
  get enabled(): boolean {
    return this.isEnabled;
  }
  get revision(): number {
    return this.currentRevision;
  }
  /**
   * The secret for signing tokens.
   * REQUIRES: auth is enabled.
   */
  get secret(): Uint8Array {
    return this.signingSecret;
  }

  user(name: string): UserState | undefined {
    return this.users.get(name);
  }
  role(name: string): RoleState | undefined {
    return this.roles.get(name);
  }
  userNames(): string[] {
    return [...this.users.keys()].sort(byText);
  }
  roleNames(): string[] {
    return [...this.roles.keys()].sort(byText);
  }

  /** Returns a user's effective permissions. An unknown user has none. */
  permissionsOf(name: string): UserPermissions {
    const cached = this.permissions.get(name);
    if (cached !== undefined) return cached;
    const user = this.users.get(name);
    if (user === undefined) return NO_PERMISSIONS;
    const grants = user.roles.flatMap((role) => this.roles.get(role)?.grants ?? []);
    const permissions: UserPermissions = {
      root: user.roles.includes(ROOT),
      read: new RangeSet(grants.filter(({ kind }) => kind !== 'write')),
      write: new RangeSet(grants.filter(({ kind }) => kind !== 'read')),
    };
    this.permissions.set(name, permissions);
    return permissions;
  }

  /** Applies a change. Returns a refusal if it is rejected, otherwise undefined. */
  apply(change: AuthChange, limits: AuthLimits): Refusal | undefined {
    return this.finish(this.applyChange(change, limits));
  }

  /** Gives a user a new generation, which ends the user's tokens. Returns a refusal for an unknown user. */
  logOut(name: string): Refusal | undefined {
    const user = this.users.get(name);
    if (user === undefined) return userNotFound(name);
    this.users.set(name, { ...user, generation: ++this.lastGeneration });
    return this.finish('changed');
  }

  private finish(outcome: Outcome): Refusal | undefined {
    if (outcome === 'idle') return undefined;
    if (outcome !== 'changed') return outcome;
    this.currentRevision++;
    this.permissions.clear();
    this.onChange?.();
    return undefined;
  }

  /** Returns a snapshot of the table, or undefined if the table is still in its initial state. */
  capture(): AuthState | undefined {
    const sessions = this.sessionOwners.capture();
    if (this.currentRevision === FIRST_AUTH_REVISION && sessions.length === 0) return undefined;
    return {
      enabled: this.isEnabled,
      revision: this.currentRevision,
      lastGeneration: this.lastGeneration,
      secret: this.signingSecret,
      users: this.userNames().map((name) => this.users.get(name) as UserState),
      roles: this.roleNames().map((name) => this.roles.get(name) as RoleState),
      sessions,
    };
  }

  restore(state: AuthState | undefined): void {
    this.isEnabled = state?.enabled ?? false;
    this.currentRevision = state?.revision ?? FIRST_AUTH_REVISION;
    this.lastGeneration = state?.lastGeneration ?? 0;
    this.signingSecret = state?.secret ?? NO_BYTES;
    this.users.clear();
    this.roles.clear();
    this.permissions.clear();
    this.sizeBytes = 0;
    for (const user of state?.users ?? []) {
      this.users.set(user.name, user);
      this.sizeBytes += userBytes(user);
    }
    for (const role of state?.roles ?? []) {
      this.roles.set(role.name, role);
      this.sizeBytes += roleBytes(role);
    }
    this.sessionOwners.restore(state?.sessions ?? []);
    this.onChange?.();
  }

  private applyChange(change: AuthChange, limits: AuthLimits): Outcome {
    switch (change.type) {
      case 'enable':
        return this.enable(change.secret);
      case 'disable':
        if (!this.isEnabled) return 'idle';
        this.isEnabled = false;
        return 'changed';
      case 'rotate':
        return this.rotate(change.secret);
      case 'userAdd':
        return this.userAdd(change, limits);
      case 'userDelete':
        return this.userDelete(change.user);
      case 'userChangePassword':
        return this.userChangePassword(change, limits);
      case 'userGrantRole':
        return this.userGrantRole(change, limits);
      case 'userRevokeRole':
        return this.userRevokeRole(change, limits);
      case 'roleAdd':
        return this.roleAdd(change.role, limits);
      case 'roleDelete':
        return this.roleDelete(change.role, limits);
      case 'roleGrant':
        return this.roleGrant(change, limits);
      case 'roleRevoke':
        return this.roleRevoke(change, limits);
    }
  }

  private enable(secret: Uint8Array): Outcome {
    if (this.isEnabled) return 'idle';
    const root = this.users.get(ROOT);
    if (root === undefined) return refusal('ROOT_USER_NOT_FOUND', 'the user root does not exist');
    if (!root.roles.includes(ROOT))
      return refusal('ROOT_ROLE_NOT_GRANTED', 'the user root does not have the role root');
    if (secret.length !== SECRET_BYTES) return WRONG_SECRET;
    this.isEnabled = true;
    this.signingSecret = new Uint8Array(secret);
    return 'changed';
  }

  private rotate(secret: Uint8Array): Outcome {
    if (secret.length !== SECRET_BYTES) return WRONG_SECRET;
    this.signingSecret = new Uint8Array(secret);
    // By name, because the order of the map differs on a node that has loaded a snapshot.
    for (const name of this.userNames())
      this.users.set(name, { ...(this.users.get(name) as UserState), generation: ++this.lastGeneration });
    return 'changed';
  }

  private userAdd({ user: name, passwordHash }: ChangeOf<'userAdd'>, limits: AuthLimits): Outcome {
    if (name === '') return refusal('USER_EMPTY', 'the user name is empty');
    const badName = validateName(name) ?? validateHash(passwordHash);
    if (badName !== undefined) return badName;
    if (this.users.has(name)) return refusal('USER_EXISTS', `the user ${name} already exists`);
    if (this.users.size >= limits.maxUsers) return limitExceeded(limits.maxUsers, 'users');
    const generation = this.lastGeneration + 1;
    const user = { name, passwordHash: copyOf(passwordHash), generation, roles: [] };
    const outcome = this.setUser(user, limits);
    if (outcome === 'changed') this.lastGeneration = generation;
    return outcome;
  }

  private userDelete(name: string): Outcome {
    if (this.isEnabled && name === ROOT) return notWhileEnabled('the user root');
    const user = this.users.get(name);
    if (user === undefined) return userNotFound(name);
    this.users.delete(name);
    this.sizeBytes -= userBytes(user);
    this.sessionOwners.removeUser(name);
    return 'changed';
  }

  private userChangePassword(
    { user: name, passwordHash }: ChangeOf<'userChangePassword'>,
    limits: AuthLimits,
  ): Outcome {
    const user = this.users.get(name);
    if (user === undefined) return userNotFound(name);
    const badHash = validateHash(passwordHash);
    if (badHash !== undefined) return badHash;
    const generation = this.lastGeneration + 1;
    const outcome = this.setUser({ ...user, passwordHash: copyOf(passwordHash), generation }, limits);
    if (outcome === 'changed') this.lastGeneration = generation;
    return outcome;
  }

  private userGrantRole({ user: name, role }: ChangeOf<'userGrantRole'>, limits: AuthLimits): Outcome {
    const user = this.users.get(name);
    if (user === undefined) return userNotFound(name);
    if (role !== ROOT && !this.roles.has(role)) return roleNotFound(role);
    if (user.roles.includes(role)) return 'idle';
    if (user.roles.length >= limits.maxRolesPerUser)
      return limitExceeded(limits.maxRolesPerUser, 'roles per user');
    return this.setUser({ ...user, roles: [...user.roles, role].sort(byText) }, limits);
  }

  private userRevokeRole({ user: name, role }: ChangeOf<'userRevokeRole'>, limits: AuthLimits): Outcome {
    if (this.isEnabled && name === ROOT && role === ROOT)
      return notWhileEnabled('the root role of the user root');
    const user = this.users.get(name);
    if (user === undefined) return userNotFound(name);
    if (!user.roles.includes(role))
      return refusal('ROLE_NOT_GRANTED', `the user ${name} does not have the role ${role}`);
    return this.setUser({ ...user, roles: user.roles.filter((other) => other !== role) }, limits);
  }

  private roleAdd(name: string, limits: AuthLimits): Outcome {
    if (name === '') return refusal('ROLE_EMPTY', 'the role name is empty');
    const badName = validateName(name);
    if (badName !== undefined) return badName;
    if (this.roles.has(name)) return refusal('ROLE_EXISTS', `the role ${name} already exists`);
    if (this.roles.size >= limits.maxRoles) return limitExceeded(limits.maxRoles, 'roles');
    return this.setRole({ name, grants: [] }, limits);
  }

  private roleDelete(name: string, limits: AuthLimits): Outcome {
    if (this.isEnabled && name === ROOT) return notWhileEnabled('the role root');
    const role = this.roles.get(name);
    if (role === undefined) return roleNotFound(name);
    this.roles.delete(name);
    this.sizeBytes -= roleBytes(role);
    for (const user of this.users.values()) {
      if (!user.roles.includes(name)) continue;
      // The record only shrinks, so this cannot exceed a limit.
      this.setUser({ ...user, roles: user.roles.filter((other) => other !== name) }, limits);
    }
    return 'changed';
  }

  private roleGrant({ role: name, grant }: ChangeOf<'roleGrant'>, limits: AuthLimits): Outcome {
    const role = this.roles.get(name);
    if (role === undefined) return roleNotFound(name);
    const { kind, key, end } = grant;
    if (end !== undefined && compareKeys(key, end) >= 0)
      return refusal('INVALID_AUTH_MANAGEMENT', 'the key range of the grant is empty');
    const others = role.grants.filter((other) => !sameKeys(other, key, end));
    if (others.length >= limits.maxGrantsPerRole)
      return limitExceeded(limits.maxGrantsPerRole, 'grants per role');
    const added: Grant = { kind, key: new Uint8Array(key), end: copyOf(end) };
    return this.setRole({ name, grants: [...others, added].sort(byKeys) }, limits);
  }

  private roleRevoke({ role: name, key, end }: ChangeOf<'roleRevoke'>, limits: AuthLimits): Outcome {
    const role = this.roles.get(name);
    if (role === undefined) return roleNotFound(name);
    const grants = role.grants.filter((grant) => !sameKeys(grant, key, end));
    if (grants.length === role.grants.length)
      return refusal('PERMISSION_NOT_GRANTED', `the role ${name} has no such grant`);
    return this.setRole({ name, grants }, limits);
  }

  private setUser(user: UserState, { maxAuthBytes }: AuthLimits): Outcome {
    const before = this.users.get(user.name);
    const growthBytes = userBytes(user) - (before === undefined ? 0 : userBytes(before));
    if (growthBytes > 0 && this.sizeBytes + growthBytes > maxAuthBytes)
      return limitExceeded(maxAuthBytes, 'bytes of users and roles');
    this.sizeBytes += growthBytes;
    this.users.set(user.name, user);
    return 'changed';
  }

  private setRole(role: RoleState, { maxAuthBytes }: AuthLimits): Outcome {
    const before = this.roles.get(role.name);
    const growthBytes = roleBytes(role) - (before === undefined ? 0 : roleBytes(before));
    if (growthBytes > 0 && this.sizeBytes + growthBytes > maxAuthBytes)
      return limitExceeded(maxAuthBytes, 'bytes of users and roles');
    this.sizeBytes += growthBytes;
    this.roles.set(role.name, role);
    return 'changed';
  }
}

function refusal(code: Refusal['code'], message: string): Refusal {
  return { code, message };
}
const WRONG_SECRET = refusal('INVALID_ARGUMENT', 'the token signing secret has the wrong length');
const userNotFound = (name: string): Refusal =>
  refusal('USER_NOT_FOUND', `there is no user ${truncateName(name)}`);
const roleNotFound = (name: string): Refusal =>
  refusal('ROLE_NOT_FOUND', `there is no role ${truncateName(name)}`);
const notWhileEnabled = (what: string): Refusal =>
  refusal('INVALID_AUTH_MANAGEMENT', `${what} cannot be removed while authentication is enabled`);
const limitExceeded = (limit: number, of: string): Refusal =>
  refusal('REQUEST_TOO_LARGE', `limit exceeded: at most ${limit} ${of}`);

function validateName(name: string): Refusal | undefined {
  // Fast path: a UTF-16 code unit takes at most three bytes in UTF-8.
  if (name.length * 3 <= MAX_NAME_BYTES || utf8Bytes(name) <= MAX_NAME_BYTES) return undefined;
  return refusal('INVALID_ARGUMENT', `name exceeds ${MAX_NAME_BYTES} bytes`);
}

function validateHash(hash: Uint8Array | undefined): Refusal | undefined {
  if (hash === undefined || (hash.length > 0 && hash.length <= MAX_HASH_BYTES)) return undefined;
  return refusal('INVALID_ARGUMENT', `invalid password hash length: ${hash.length} bytes`);
}

function truncateName(name: string): string {
  return name.length <= MAX_NAME_BYTES ? name : `${name.slice(0, MAX_NAME_BYTES)}...`;
}

function sameKeys(grant: Grant, key: Uint8Array, end: Uint8Array | undefined): boolean {
  return compareKeys(grant.key, key) === 0 && compareEnds(grant.end, end) === 0;
}

function byKeys(a: Grant, b: Grant): number {
  return compareKeys(a.key, b.key) || compareEnds(a.end, b.end);
}

function compareEnds(a: Uint8Array | undefined, b: Uint8Array | undefined): number {
  return compareKeys(a ?? NO_BYTES, b ?? NO_BYTES);
}

function byText(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0;
}

function copyOf(bytes: Uint8Array | undefined): Uint8Array | undefined {
  return bytes === undefined ? undefined : new Uint8Array(bytes);
}

function userBytes(user: UserState): number {
  let size = ITEM_OVERHEAD_BYTES + utf8Bytes(user.name) + (user.passwordHash?.length ?? 0);
  for (const role of user.roles) size += ITEM_OVERHEAD_BYTES + utf8Bytes(role);
  return size;
}

function roleBytes(role: RoleState): number {
  let size = ITEM_OVERHEAD_BYTES + utf8Bytes(role.name);
  for (const { key, end } of role.grants) size += ITEM_OVERHEAD_BYTES + key.length + (end?.length ?? 0);
  return size;
}

/** Fixed overhead counted per item for its numeric and length fields. */
const ITEM_OVERHEAD_BYTES = 16;

function utf8Bytes(text: string): number {
  let size = 0;
  for (const character of text) {
    const code = character.codePointAt(0) as number;
    size += code < 0x80 ? 1 : code < 0x800 ? 2 : code < 0x1_0000 ? 3 : 4;
  }
  return size;
}

interface CoveredRange {
  readonly start: Uint8Array;
  end: Uint8Array;
}

interface KeysOrRange {
  readonly key: Uint8Array;
  /** If set, selects the range [key, end). Otherwise selects only `key`. */
  readonly end: Uint8Array | undefined;
}

/**
 * The union of granted key ranges, used to test whether a request is fully covered.
 *
 * Invariants:
 * - Ranges are merged, sorted, disjoint and non-empty. A request that spans adjacent grants therefore lies in
 *   a single range.
 * - An empty request range is never covered.
 */
export class RangeSet {
  private readonly merged: CoveredRange[] = [];

  constructor(parts: Iterable<KeysOrRange>) {
    const sorted: CoveredRange[] = [];
    for (const { key, end } of parts) {
      const covered = { start: key, end: end ?? keyAfter(key) };
      if (compareKeys(covered.start, covered.end) < 0) sorted.push(covered);
    }
    sorted.sort((a, b) => compareKeys(a.start, b.start));
    for (const next of sorted) {
      const last = this.merged.at(-1);
      if (last === undefined || compareKeys(last.end, next.start) < 0) this.merged.push(next);
      else if (compareKeys(last.end, next.end) < 0) last.end = next.end;
    }
  }

  coversKey(key: Uint8Array): boolean {
    const found = this.floorRange(key);
    return found !== undefined && compareKeys(key, found.end) < 0;
  }

  /** Returns the first key after `key` that is not in the set, or undefined if `key` itself is not. */
  coveredUntil(key: Uint8Array): Uint8Array | undefined {
    const end = this.floorRange(key)?.end;
    return end !== undefined && compareKeys(key, end) < 0 ? end : undefined;
  }

  /** Whether every key of [start, end) is in the set. */
  coversRange(start: Uint8Array, end: Uint8Array): boolean {
    if (compareKeys(start, end) >= 0) return false;
    const found = this.floorRange(start);
    return found !== undefined && compareKeys(end, found.end) <= 0;
  }

  /** Whether any key of [start, end) is in the set. */
  overlaps(start: Uint8Array, end: Uint8Array): boolean {
    return this.merged.some((one) => compareKeys(one.start, end) < 0 && compareKeys(start, one.end) < 0);
  }

  /** Returns the last range that starts at or before `key`. */
  private floorRange(key: Uint8Array): CoveredRange | undefined {
    let low = 0;
    let high = this.merged.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const { start } = this.merged[middle] as CoveredRange;
      if (compareKeys(start, key) <= 0) low = middle + 1;
      else high = middle;
    }
    return this.merged[low - 1];
  }
}

const NO_PERMISSIONS: UserPermissions = { root: false, read: new RangeSet([]), write: new RangeSet([]) };

const PRUNE_ABOVE = 64;

/**
 * Tracks which user owns each client session while auth is enabled.
 *
 * A session returns cached results to any client that repeats a sequence number, and those numbers are
 * guessable. Only the user who opened a session may therefore use it. A session opened while auth was
 * disabled has no owner and becomes unusable, so its client opens a new one.
 *
 * Invariants:
 * - Ownership is equal on all nodes.
 * - The map is pruned to stay within about twice the number of open sessions.
 */
class SessionOwners {
  private readonly owners = new Map<number, string>();
  private readonly isOpen: (session: number) => boolean;
  private pruneAt = PRUNE_ABOVE;

  constructor(isOpen: (session: number) => boolean) {
    this.isOpen = isOpen;
  }

  setOwner(session: number, user: string): void {
    this.owners.set(session, user);
    if (this.owners.size < this.pruneAt) return;
    for (const one of this.owners.keys()) if (!this.isOpen(one)) this.owners.delete(one);
    this.pruneAt = 2 * this.owners.size + PRUNE_ABOVE;
  }

  /**
   * Whether the session is open and not owned by `user`. The session table itself rejects closed sessions.
   */
  deniesAccess(user: string, session: number): boolean {
    return this.isOpen(session) && this.owners.get(session) !== user;
  }

  /**
   * Drops a deleted user's ownerships, so that a new user with the same name does not inherit the sessions.
   */
  removeUser(user: string): void {
    for (const [session, owner] of this.owners) if (owner === user) this.owners.delete(session);
  }

  /** Returns the owners of the open sessions, sorted by session ID. */
  capture(): { session: number; user: string }[] {
    const entries: { session: number; user: string }[] = [];
    for (const [session, user] of this.owners) if (this.isOpen(session)) entries.push({ session, user });
    return entries.sort((a, b) => a.session - b.session);
  }

  restore(entries: readonly { readonly session: number; readonly user: string }[]): void {
    this.owners.clear();
    for (const { session, user } of entries) this.owners.set(session, user);
    this.pruneAt = 2 * this.owners.size + PRUNE_ABOVE;
  }
}
