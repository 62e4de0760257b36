/**
 * Turns `kvorum import --from redis://...` and its flags into a source.
 *
 * Invariant: no message quotes the given URL, because a malformed one hides where its password ends.
 */
import { parseDurationMs } from '../../foundation/durations.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import { checkPrivateFile, readSecretFile } from '../../foundation/private_file.ts';
import type { RecordSource } from '../../transfer/records.ts';
import { type RedisOptions, redisSource } from '../../transfer/redis_source.ts';
import { displayKey, note } from '../terminal/output.ts';

export interface RedisFlags {
  readonly redisHashes?: boolean;
  readonly redisShard?: boolean;
  readonly fromUser?: string;
  readonly fromPasswordFile?: string;
  readonly fromCacert?: string;
  readonly fromCert?: string;
  readonly fromKey?: string;
}

const DEFAULT_PORT = 6379;
const DEFAULT_TIMEOUT = '30s';
const SHOWN_KEY_BYTES = 200;
const URL_FORM =
  /^(?:redis|valkey)(s?):\/\/(?:([^:/]*)(?::([^/]*))?@)?([\w.-]+|\[[\da-f:.]+\])(?::(\d{1,5}))?(?:\/(\d{0,9}))?$/i;

/** @throws KvError */
export function openRedis(url: string, flags: RedisFlags, timeout = DEFAULT_TIMEOUT): Promise<RecordSource> {
  const [, secure, user, password, host, port = DEFAULT_PORT, database] = URL_FORM.exec(url) ?? [];
  if (host === undefined || Number(port) > 65_535)
    throw invalidArgument(
      '--from is malformed, allowed: redis://[USER@]HOST[:PORT][/DATABASE], or rediss:// for TLS',
    );
  if (user && flags.fromUser !== undefined) throw invalidArgument('--from names a user: omit --from-user');
  if (flags.fromUser?.includes(':'))
    throw invalidArgument('--from-user takes only a name: give the password with --from-password-file');
  if (password && flags.fromPasswordFile !== undefined)
    throw invalidArgument('--from includes a password: omit --from-password-file');
  return redisSource({
    name: `${url.slice(0, url.indexOf(':'))}://${host}:${port}/${Number(database ?? 0)}`,
    host: host.replace(/^\[|\]$/g, ''),
    port: Number(port),
    database: Number(database ?? 0),
    user: decoded(user) ?? flags.fromUser,
    password:
      decoded(password) ?? textIn(flags.fromPasswordFile) ?? (process.env['REDISCLI_AUTH'] || undefined),
    tls: tlsOf(secure !== '', flags),
    timeoutMs: parseDurationMs('--timeout', timeout),
    hashes: flags.redisHashes === true,
    shard: flags.redisShard === true,
    onNote: note,
    onLeftOut: (key, kind) =>
      note(`leaving out ${displayKey(key.subarray(0, SHOWN_KEY_BYTES))}, one of the ${kind}`),
  });
}

const textIn = (file: string | undefined): string | undefined =>
  file === undefined ? undefined : readSecretFile(file);

function decoded(part: string | undefined): string | undefined {
  try {
    return part ? decodeURIComponent(part) : undefined;
  } catch {
    throw invalidArgument('--from has a stray % in its user or password: write it as %25');
  }
}

function tlsOf(isSecure: boolean, { fromCacert, fromCert, fromKey }: RedisFlags): RedisOptions['tls'] {
  if (!isSecure) {
    if ((fromCacert ?? fromCert ?? fromKey) === undefined) return undefined;
    throw invalidArgument('--from-cacert, --from-cert and --from-key need TLS: use rediss://');
  }
  if ((fromCert === undefined) !== (fromKey === undefined))
    throw invalidArgument('give --from-cert and --from-key together');
  if (fromKey !== undefined) checkPrivateFile(fromKey);
  return { ca: textIn(fromCacert), cert: textIn(fromCert), key: textIn(fromKey) };
}
