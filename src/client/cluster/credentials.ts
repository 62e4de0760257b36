/**
 * Authenticates a client's connections. The client sends its password once and reuses the resulting token
 * until a node rejects it. The caller can also supply a token. Each connection reauthenticates before its
 * token expires.
 *
 * Invariants:
 * - A connection is authenticated before any call is sent on it.
 * - A node with authentication disabled is accepted.
 * - A rejected password is remembered, so calls fail instead of retrying.
 * - All calls rejected on one connection share a single reauthentication request.
 */
import { KvError } from '../../errors.ts';
import type { Clock } from '../../ports.ts';
import { type Credentials, writeCredentials } from '../../wire/client/client_auth_codec.ts';
import { wireTimeoutMs } from '../../wire/client/client_codec.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import type { TcpConnection } from './tcp_connection.ts';

/** The state of one connection's reauthentication. */
export interface Reauthentication {
  readonly connection: TcpConnection;
  state: 'under way' | 'named' | 'failed';
  /** Resolves to true if the reauthentication succeeds, and to false if it fails. */
  over: Promise<boolean>;
}

export interface LoginOptions {
  readonly user?: string | undefined;
  readonly password?: string | undefined;
  /**
   * An alternative to `user` and `password`. A function is called for each new connection and before the
   * connection's token expires.
   */
  readonly token?: string | (() => string | Promise<string>) | undefined;
}

/** A token is renewed after this fraction of its lifetime. */
const RENEWAL_SHARE = 2 / 3;
/** The minimum delay between two renewal attempts. */
const LEAST_RENEWAL_MS = 1_000;

/** Errors after which the client must reauthenticate. */
const AUTH_REQUIRED_CODES: ReadonlySet<string> = new Set(['UNAUTHENTICATED', 'USER_EMPTY']);

export class ClientCredentials {
  /** The error with which a node rejected the credentials, if any. */
  refused: KvError | undefined;
  readonly #given: () => Promise<Credentials>;
  /** Whether to cache the token that a node issues and use it instead of the original credentials. */
  readonly #keepsToken: boolean;
  readonly #timeoutMs: number;
  readonly #clock: Clock;
  /** When each connection must reauthenticate, on the monotonic clock. */
  readonly #renewals = new WeakMap<TcpConnection, number>();
  readonly #reauthentication = new WeakMap<TcpConnection, Reauthentication>();
  readonly #renamed: () => void;
  #token: string | undefined;

  /**
   * Returns undefined if the options contain no credentials.
   * @param renamed Called when a reauthentication succeeds or fails.
   * @throws KvError INVALID_ARGUMENT
   */
  static of(
    options: LoginOptions,
    timeoutMs: number,
    clock: Clock,
    renamed: () => void,
  ): ClientCredentials | undefined {
    const { user, password, token } = options;
    if (user === undefined && password === undefined && token === undefined) return undefined;
    return new ClientCredentials(options, timeoutMs, clock, renamed);
  }

  private constructor(options: LoginOptions, timeoutMs: number, clock: Clock, renamed: () => void) {
    this.#given = credentialsIn(options);
    this.#keepsToken = typeof options.token !== 'function';
    this.#timeoutMs = timeoutMs;
    this.#clock = clock;
    this.#renamed = renamed;
  }

  /** Reauthenticates the connections whose tokens are about to expire. */
  renew(connections: readonly TcpConnection[], nowMs: number): void {
    for (const connection of connections) {
      if (nowMs < (this.#renewals.get(connection) ?? Number.POSITIVE_INFINITY)) continue;
      this.#renewals.delete(connection);
      this.name(connection).catch(() => {
        // The old token is still valid, and a call that is rejected later also triggers reauthentication.
        if (this.refused === undefined) this.#renewals.set(connection, nowMs + LEAST_RENEWAL_MS);
      });
    }
  }

  /**
   * Starts or joins a reauthentication of the connection after an authentication error. Returns undefined if
   * the error is final.
   */
  reauthenticate(error: KvError, connection: TcpConnection): Reauthentication | undefined {
    if (!AUTH_REQUIRED_CODES.has(error.code) || this.refused !== undefined) return undefined;
    const begun = this.#reauthentication.get(connection);
    if (begun !== undefined) return begun;
    const reauthentication: Reauthentication = { connection, state: 'failed', over: Promise.resolve(false) };
    if (connection.usable) {
      reauthentication.state = 'under way';
      reauthentication.over = this.name(connection).then(
        () => this.#ended(reauthentication, 'named'),
        () => this.#ended(reauthentication, 'failed'),
      );
      this.#reauthentication.set(connection, reauthentication);
    }
    return reauthentication;
  }

  /**
   * Authenticates a connection, trying the cached token first.
   * @throws KvError AUTH_FAILED, or any error that interrupts the request
   */
  async name(connection: TcpConnection): Promise<void> {
    const token = this.#token;
    if (token !== undefined) {
      try {
        await this.#say(connection, { token });
        return;
      } catch (error) {
        if (isCode(error, 'AUTH_NOT_ENABLED')) return;
        if (!isCode(error, 'UNAUTHENTICATED')) throw error;
        if (this.#token === token) this.#token = undefined;
      }
    }
    const given = await this.#given();
    try {
      await this.#say(connection, given);
      this.refused = undefined;
    } catch (error) {
      if (isCode(error, 'AUTH_NOT_ENABLED')) return;
      if (!isCode(error, 'AUTH_FAILED') && !isCode(error, 'UNAUTHENTICATED')) throw error;
      const refusal = new KvError('AUTH_FAILED', error.message);
      // Do not remember the rejection for a token function, which may return a valid token next time.
      if (this.#keepsToken) this.refused = refusal;
      throw refusal;
    }
  }

  /**
   * Stores an issued token and schedules its renewal. `expiresAtMs` is on the node's wall clock, and 0 means
   * no expiry.
   */
  #gave(connection: TcpConnection, token: string, expiresAtMs: number): void {
    if (this.#keepsToken && token !== '') this.#token = token;
    if (expiresAtMs === 0) return;
    const leftMs = RENEWAL_SHARE * (expiresAtMs - this.#clock.wallMs());
    this.#renewals.set(connection, this.#clock.monotonicMs() + Math.max(LEAST_RENEWAL_MS, leftMs));
  }

  #ended(reauthentication: Reauthentication, state: 'named' | 'failed'): boolean {
    reauthentication.state = state;
    this.#reauthentication.delete(reauthentication.connection);
    this.#renamed();
    return state === 'named';
  }

  #say(connection: TcpConnection, credentials: Credentials): Promise<void> {
    return new Promise((resolve, reject) => {
      connection.send({
        opcode: OPCODE.AUTHENTICATE,
        changes: false,
        attemptDeadlineMs: this.#clock.monotonicMs() + this.#timeoutMs,
        write: (writer) => {
          writer.varint(wireTimeoutMs(this.#timeoutMs));
          writeCredentials(writer, credentials);
        },
        answered: (reader) => {
          this.#gave(connection, reader.string(), reader.varint());
          resolve();
        },
        failed: (error) => reject(error),
      });
    });
  }
}

/** @throws KvError INVALID_ARGUMENT */
function credentialsIn({ user, password, token }: LoginOptions): () => Promise<Credentials> {
  if (token !== undefined) {
    if (user !== undefined || password !== undefined)
      throw new KvError('INVALID_ARGUMENT', 'token stands in place of user and password');
    if (typeof token !== 'function' && (typeof token !== 'string' || token === ''))
      throw new KvError('INVALID_ARGUMENT', 'token is a string, or a function that gives one');
    return typeof token === 'string' ? async () => ({ token }) : () => tokenFrom(token);
  }
  if (typeof user !== 'string' || typeof password !== 'string' || user === '')
    throw new KvError('INVALID_ARGUMENT', 'user and password belong together, and are strings');
  return async () => ({ user, password });
}

/** @throws KvError UNAVAILABLE, INVALID_ARGUMENT */
async function tokenFrom(ask: () => string | Promise<string>): Promise<Credentials> {
  let token: unknown;
  try {
    token = await ask();
  } catch (error) {
    throw new KvError('UNAVAILABLE', 'the function that gives tokens failed', { cause: error });
  }
  if (typeof token !== 'string' || token === '')
    throw new KvError('INVALID_ARGUMENT', 'the function that gives tokens gave none');
  return { token };
}

function isCode(error: unknown, code: string): error is KvError {
  return error instanceof KvError && error.code === code;
}
