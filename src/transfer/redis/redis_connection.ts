/**
 * One connection to Redis or Valkey, for reading.
 *
 * Invariants:
 * - It never reconnects: a server that has restarted may have other keys, and does not know the cursor.
 * - No error holds the password. Those of ioredis do, so they never become a `cause`.
 */
import type { ConnectionOptions } from 'node:tls';
import { Redis } from 'ioredis';
import { KvError, messageOf } from '../../foundation/errors.ts';

export interface RedisAddress {
  /** The URL without credentials. */
  readonly name: string;
  readonly host: string;
  readonly port: number;
  readonly database: number;
  readonly user: string | undefined;
  readonly password: string | undefined;
  readonly tls: ConnectionOptions | undefined;
  readonly timeoutMs: number;
}

type Word = string | number | Buffer;

const LOGIN_REMEDY = 'check the user, and the password in --from-password-file or REDISCLI_AUTH';
const REMEDIES: Readonly<Record<string, string>> = {
  NOAUTH: LOGIN_REMEDY,
  WRONGPASS: LOGIN_REMEDY,
  NOPERM: 'the user needs +@read +@connection ~*',
  MOVED: 'read from a primary, while no slots are moving',
  ASK: 'read from a primary, while no slots are moving',
};

/** Tells whether the server answered with an error that begins with `start`. */
export const isRefusal = (error: unknown, start = ''): boolean =>
  error instanceof KvError &&
  typeof error.details['reply'] === 'string' &&
  error.details['reply'].startsWith(start);

export class RedisConnection {
  readonly #address: RedisAddress;
  readonly #redis: Redis;
  /** Commands fail only with "Connection is closed". */
  #socketError: unknown;

  constructor(address: RedisAddress) {
    const { host, port, tls, timeoutMs } = address;
    this.#address = address;
    this.#redis = new Redis({
      host,
      port,
      ...(tls && { tls }),
      // Version 3 begins with HELLO, which fails before the login, and changes the shapes of answers.
      protocol: 2,
      lazyConnect: true,
      retryStrategy: null,
      enableOfflineQueue: false,
      enableReadyCheck: false,
      disableClientInfo: true,
      connectTimeout: timeoutMs,
      commandTimeout: timeoutMs,
      disconnectTimeout: 0,
    });
    this.#redis.on('error', (error) => {
      this.#socketError ??= error;
    });
  }

  /** @throws KvError */
  async open(): Promise<void> {
    const { user, password, database } = this.#address;
    await this.#redis.connect().catch((error: unknown) => this.#fail('connect', error));
    // Not through the options of ioredis, which goes on in database 0 if SELECT fails.
    if (user !== undefined) await this.call('AUTH', user, password ?? '');
    else if (password !== undefined) await this.call('AUTH', password);
    if (database !== 0) await this.call('SELECT', database);
  }

  /**
   * Strings in the reply are buffers.
   * @throws KvError
   */
  call<Reply>(command: string, ...words: Word[]): Promise<Reply> {
    const reply = this.#redis.callBuffer(command, ...words) as Promise<Reply>;
    return reply.catch((error: unknown) => this.#fail(command, error));
  }

  close(): void {
    this.#redis.disconnect();
  }

  #fail(command: string, error: unknown): never {
    const { name, tls } = this.#address;
    if (!(error instanceof Error && error.name === 'ReplyError')) {
      // A name with several addresses fails with an error for each, and without a message.
      const cause = this.#socketError ?? (this.#redis.status === 'ready' ? error : 'the connection closed');
      const why = messageOf(cause instanceof AggregateError ? cause.errors[0] : cause).trim();
      const remedy = tls === undefined ? 'whether it needs rediss://' : 'the certificates';
      const message = `no answer from ${name} (${why}): check that it runs, and ${remedy}`;
      throw new KvError('UNAVAILABLE', message, { details: { source: 'redis' } });
    }
    // The answer to an unknown command quotes its arguments.
    const reply = error.message.replace(/, with args beginning with.*/s, '');
    const remedy = REMEDIES[reply.split(' ')[0]!];
    const message = `${name} refused ${command} (${reply})${remedy === undefined ? '' : `: ${remedy}`}`;
    throw new KvError('INVALID_ARGUMENT', message, { details: { source: 'redis', reply } });
  }
}
