/** A fake `AuthService` with plain-text passwords and tokens that contain the user name. */

import { KvError } from '../../src/foundation/errors.ts';
import type { Identity } from '../../src/service/identity.ts';
import type { AuthService, LoginResult } from '../../src/service/service.ts';
import type { AuthRequest, AuthStatus, RoleInfo, UserInfo } from '../../src/wire/messages/messages.ts';

export class FakeAuth implements AuthService {
  readonly passwords = new Map<string, string>();
  readonly requests: AuthRequest[] = [];
  enabled = false;
  /** Tokens of an earlier generation are rejected. */
  generation = 1;
  loginCount = 0;
  renewalCount = 0;
  /** Token lifetime. 0 means that tokens never expire. */
  ttlMs = 0;

  async authenticate(name: string, password: string): Promise<LoginResult> {
    if (!this.enabled) throw new KvError('AUTH_NOT_ENABLED', 'authentication is not enabled');
    if (this.passwords.get(name) !== password) throw new KvError('AUTH_FAILED', 'authentication failed');
    this.loginCount++;
    return this.#issueToken(name);
  }

  #issueToken(user: string): LoginResult {
    const identity = {
      user,
      generation: this.generation,
      expiresAtMs: this.ttlMs && Date.now() + this.ttlMs,
    };
    return { token: `${user}.${this.generation}.${identity.expiresAtMs}`, identity };
  }

  async renew(token: string): Promise<LoginResult> {
    const identity = this.identify(token);
    if (identity === undefined) throw new KvError('AUTH_NOT_ENABLED', 'authentication is not enabled');
    this.renewalCount++;
    return this.#issueToken(identity.user);
  }

  async logOut(): Promise<void> {
    this.generation++;
  }

  identify(token: string): Identity | undefined {
    if (!this.enabled) return undefined;
    const [user = '', generation, expiresAtMs = 0] = token.split('.');
    const identity = { user, generation: Number(generation), expiresAtMs: Number(expiresAtMs) };
    this.#rejectStale(identity);
    return identity;
  }

  identifyCertificate(commonName: string): Identity | undefined {
    if (!this.enabled) return undefined;
    if (!this.passwords.has(commonName)) throw new KvError('UNAUTHENTICATED', 'there is no such user');
    return { user: commonName, generation: this.generation, expiresAtMs: 0 };
  }

  isEnforced(): boolean {
    return this.enabled;
  }

  async admit({ identity }: { readonly identity?: Identity | undefined }): Promise<void> {
    this.check(identity);
  }

  /** Validates the caller's identity, as a real service does on every call. */
  check(identity: Identity | undefined): void {
    if (!this.enabled) return;
    if (identity === undefined) throw new KvError('USER_EMPTY', 'nobody is named');
    this.#rejectStale(identity);
  }

  #rejectStale({ generation, expiresAtMs }: Identity): void {
    if (generation !== this.generation || (expiresAtMs !== 0 && expiresAtMs <= Date.now()))
      throw new KvError('UNAUTHENTICATED', 'authenticate again');
  }

  async change(request: AuthRequest): Promise<void> {
    this.requests.push(request);
    if (request.type === 'userAdd') this.passwords.set(request.user, request.password ?? '');
    if (request.type === 'enable') this.enabled = true;
    if (request.type === 'disable') this.enabled = false;
  }

  async status(): Promise<AuthStatus> {
    return { enabled: this.enabled, authRevision: this.requests.length + 1 };
  }

  async user(name: string): Promise<UserInfo> {
    if (!this.passwords.has(name)) throw new KvError('USER_NOT_FOUND', 'there is no such user');
    return { name, roles: ['app', 'root'] };
  }

  async users(): Promise<string[]> {
    return [...this.passwords.keys()];
  }

  async role(name: string): Promise<RoleInfo> {
    const key = Uint8Array.of(1, 0x61);
    return {
      name,
      grants: [
        { kind: 'read', key, end: undefined },
        { kind: 'readwrite', key, end: Uint8Array.of(2) },
      ],
    };
  }

  async roles(): Promise<string[]> {
    return ['app', 'root'];
  }
}
