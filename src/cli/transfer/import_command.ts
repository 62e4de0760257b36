/** `kvorum import`: its flags, and the choice of the source. import_run.ts does the work. */
import type { Command } from 'commander';
import { invalidArgument } from '../../foundation/errors.ts';
import type { RecordSource } from '../../transfer/records.ts';
import type { GlobalOptions } from '../endpoints.ts';
import type { EtcdFlags } from './etcd_import.ts';
import type { WriteFlags } from './import_run.ts';
import type { RedisFlags } from './redis_import.ts';

interface ImportFlags extends WriteFlags, RedisFlags, EtcdFlags {}

export function addImport(program: Command): void {
  program
    .command('import')
    .description('write the records of a file or of another store')
    .argument('[file]', 'JSON lines, JSON, CSV or TSV, with or without gzip (default: standard input)')
    .option('--from <url>', 'read another store instead of a file')
    .option('--prefix <prefix>', 'put this before every key')
    .option('--overwrite', 'replace the values of existing keys (default: keep them)')
    .option('--dry-run', 'check and count the records, but write nothing')
    .option('--from-user <name>', 'user in the other store')
    .option('--from-password-file <file>', 'file with the password for the other store')
    .option('--from-cacert <file>', 'CA certificate that verifies the other store')
    .option('--from-cert <file>', 'client certificate for the other store')
    .option('--from-key <file>', 'private key of --from-cert')
    .option('--redis-hashes', 'import hashes as JSON objects')
    .option('--redis-shard', 'accept a node of a Redis Cluster, and import its part of the keys')
    .option('--follow', 'etcd: keep copying its writes until Ctrl-C, which completes the switch')
    .option('--finish', 'etcd: open the cluster for writes after an interrupted import, without asking etcd')
    .action(async (file: string | undefined, flags: ImportFlags) => {
      if (file === undefined && (flags.finish || /^etcds?:/i.test(flags.from ?? '')))
        return (await import('./etcd_import.ts')).importFromEtcd(program.opts<GlobalOptions>(), flags);
      if (flags.follow || flags.finish)
        throw invalidArgument('--follow and --finish belong to --from etcd://HOST:PORT, and take no file');
      if (file !== undefined && flags.from !== undefined)
        throw invalidArgument('give either a file or --from');
      const source = await sourceOf(file, flags, program.opts<GlobalOptions>());
      // Imported lazily, like the sources, because other commands do not need these modules.
      const { runImport } = await import('./import_run.ts');
      await runImport(program.opts<GlobalOptions>(), source, flags);
    });
}

/** @throws KvError INVALID_ARGUMENT */
async function sourceOf(
  file: string | undefined,
  flags: ImportFlags,
  globals: GlobalOptions,
): Promise<RecordSource> {
  const { from } = flags;
  if (from !== undefined && /^(redis|valkey)s?:/i.test(from))
    return (await import('./redis_import.ts')).openRedis(from, flags, globals.timeout);
  if (flags.redisHashes || flags.redisShard)
    throw invalidArgument('--redis-hashes and --redis-shard need --from redis://HOST:PORT');
  if (from === undefined) throw invalidArgument(`cannot read ${file ?? 'standard input'}: use --from`);
  throw invalidArgument('--from names no known kind of store; give a file without --from');
}
