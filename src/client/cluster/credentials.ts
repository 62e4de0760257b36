/**
 * How a client names itself to the nodes: with its password once, with the token that it got for it from then on, until that is refused; or with a token of its caller's. Each connection is named
 * anew before its token ends.
 *
 * Invariants: a connection is told who the client is before any call is sent on it; a node where rights are not enforced is taken as it is; a refused password is
 * remembered, so that a call fails instead of being repeated; a connection is told anew by one request at a time, for all who were refused on it.
 */
import { KvError } from '../../errors.ts';
import type { Clock } from '../../ports.ts';
import { type Credentials, writeCredentials } from '../../wire/client/client_auth_codec.ts';
import { wireTimeoutMs } from '../../wire/client/client_codec.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import type { TcpConnection } from './tcp_connection.ts';

/** A connection that is told anew who this client is. */
export interface Reauthentication {
  readonly connection: TcpConnection;
  state: 'under way' | 'named' | 'failed';
  /** Resolves when it is over: true, if the connection has its name. */
  over: Promise<boolean>;
}

export interface LoginOptions {
  readonly user?: string | undefined;
  readonly password?: string | undefined;
  /** In place of both. A function is asked whenever a connection begins, and before its token ends. */
  readonly token?: string | (() => string | Promise<string>) | undefined;
}

/** A token is replaced when so much of its time is over. */
const RENEWAL_SHARE = 2 / 3;
/** Between two attempts to replace one. */
const LEAST_RENEWAL_MS = 1_000;

/** Refusals after which the client has to name itself anew. */
const AUTH_REQUIRED_CODES: ReadonlySet<string> = new Set(['UNAUTHENTICATED', 'USER_EMPTY']);

export class ClientCredentials {
  /** Why the password was refused. */
  refused: KvError | undefined;
  readonly #given: () => Promise<Credentials>;
  /** What the nodes gave for it may be shown in its place. */
  readonly #keepsToken: boolean;
  readonly #timeoutMs: number;
  readonly #clock: Clock;
  /** When to name a connection anew, on the monotonic clock. */
  readonly #renewals = new WeakMap<TcpConnection, number>();
  readonly #reauthentication = new WeakMap<TcpConnection, Reauthentication>();
  readonly #renamed: () => void;
  #token: string | undefined;

  /**
   * `renamed` is called when a connection was told anew, with or without success. undefined: the options name nobody.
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

  /** Names those anew whose tokens are about to end. */
  renew(connections: readonly TcpConnection[], nowMs: number): void {
    for (const connection of connections) {
      if (nowMs < (this.#renewals.get(connection) ?? Number.POSITIVE_INFINITY)) continue;
      this.#renewals.delete(connection);
      this.name(connection).catch(() => {
        // The token still counts, and calls that are refused later have the connection named, too.
        if (this.refused === undefined) this.#renewals.set(connection, nowMs + LEAST_RENEWAL_MS);
      });
    }
  }

  /** Tells the node anew where a refusal was for want of a name, and gives what is under way; undefined: the refusal stands. */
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

  /** Tells a node who this client is. @throws KvError AUTH_FAILED, and whatever cuts a call short */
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
      // A function may give a better token the next time.
      if (this.#keepsToken) this.refused = refusal;
      throw refusal;
    }
  }

  /** What a node answered. `expiresAtMs` is of its wall clock; 0: does not pass. */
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
