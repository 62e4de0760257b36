/** Turns `kvorum import --from redis://...` and its flags into a source. */
import { isIP } from 'node:net';
import { invalidArgument } from '../../foundation/errors.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import { parseDurationMs } from '../../foundation/wording/durations.ts';
import type { RecordSource } from '../../transfer/records.ts';
import { SESSION_PREFIX } from '../../transfer/redis/adapter_keys.ts';
import { RedisSource } from '../../transfer/redis/redis_source.ts';
import { displayKey, note } from '../terminal/output.ts';
import { parseSourceUrl, type SourceFlags } from './source_url.ts';

export interface RedisFlags extends SourceFlags {
  readonly redisMatch?: string;
  readonly redisSessions?: string | true;
  readonly redisKeyv?: readonly string[];
  readonly redisHashes?: boolean;
  readonly redisPartial?: boolean;
  readonly redisShard?: boolean;
}

const URL_FORM = { scheme: 'redis', defaultPort: 6379, hasDatabase: true };
const DEFAULT_TIMEOUT = '30s';
const SHOWN_KEY_BYTES = 200;

/** @throws KvError INVALID_ARGUMENT, CONFIG_INVALID */
export function openRedis(url: string, flags: RedisFlags, timeout = DEFAULT_TIMEOUT): RecordSource {
  const address = parseSourceUrl(url, flags, URL_FORM);
  const { port, database, password, tls } = address;
  const host = address.host.replace(/^\[|\]$/g, '');
  const { redisMatch, redisSessions, redisKeyv = [] } = flags;
  if (redisMatch === '' || redisKeyv.includes('')) throw invalidArgument('the pattern or namespace is empty');
  return new RedisSource({
    ...address,
    name: `${url.slice(0, url.indexOf(':'))}://${address.host}:${port}/${database}`,
    host,
    password: password ?? (process.env['REDISCLI_AUTH'] || undefined),
    // Hosted servers choose their certificate by this name.
    tls: tls !== undefined && isIP(host) === 0 ? { ...tls, servername: host } : tls,
    timeoutMs: parseDurationMs('--timeout', timeout),
    clock: realPorts().clock,
    match: redisMatch,
    sessionPrefix: redisSessions === true ? SESSION_PREFIX : redisSessions,
    keyvNamespaces: redisKeyv,
    hashes: flags.redisHashes === true,
    mayLeaveOut: flags.redisPartial === true,
    shard: flags.redisShard === true,
    onNote: note,
    onLeftOut: (key, kind) =>
      note(`leaving out ${displayKey(key.subarray(0, SHOWN_KEY_BYTES))}, one of the ${kind}`),
  });
}
