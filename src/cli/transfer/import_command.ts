/** `kvorum import`: its flags, and the choice of the source. import_run.ts does the work. */
import { createReadStream } from 'node:fs';
import { addAbortSignal } from 'node:stream';
import { type Command, Option } from 'commander';
import { invalidArgument } from '../../foundation/errors.ts';
import type { FileOptions } from '../../transfer/files/file_source.ts';
import { IMPORT_FORMATS } from '../../transfer/formats.ts';
import type { RecordSource } from '../../transfer/records.ts';
import type { GlobalOptions } from '../endpoints.ts';
import { TEXT_OPTION, TUPLE_OPTION } from '../keys/key_syntax.ts';
import { collect } from '../repeated_flags.ts';
import { inputStream } from '../terminal/input.ts';
import { flagOf } from '../terminal/output.ts';
import type { EtcdFlags } from './etcd_import.ts';
import type { WriteFlags } from './import_run.ts';
import type { RedisFlags } from './redis_import.ts';

type ImportFlags = WriteFlags & FileOptions & RedisFlags & EtcdFlags;

const FILE_FLAGS = ['format', 'keyColumn', 'valueColumn', 'jsonColumns', 'collection', 'encoding', 'skip'];

export function addImport(program: Command): void {
  program
    .command('import')
    .description('write the records of a file or of another store')
    .argument('[file]', 'JSON lines, JSON, CSV or TSV, with or without gzip (default: standard input)')
    .option('--from <url>', 'read another store instead of a file')
    .option('--prefix <prefix>', 'put this before every key')
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .option('--collection <name>', 'make the rows records of this collection, with the ids in --key-column')
    .option('--overwrite', 'replace the values of existing keys (default: keep them)')
    .option('--dry-run', 'check and count the records, but write nothing')
    .addOption(
      new Option('--format <format>', "default: the file's extension, else its content").choices(
        IMPORT_FORMATS,
      ),
    )
    .option(
      '--key-column <name>',
      'the column or field that has the key; may be repeated, for a tuple',
      collect,
    )
    .option('--value-column <name>', 'the one that has the value (default: the record as JSON)')
    .option(
      '--json-columns <names>',
      'comma-separated columns whose cells are JSON, such as numbers',
      (names) => names.split(','),
    )
    .option('--encoding <name>', 'such as windows-1252 (default: UTF-8, or what a byte order mark says)')
    .option('--skip <n>', 'pass over the records that an interrupted import has done')
    .addHelpText(
      'after',
      `
If a file repeats a key, the first record wins, or with --overwrite the last. No existing job is replaced.
After a tuple --prefix, the key column becomes the last part. An empty cell in --json-columns gives no field.
--key-column '#1' names a first column that has no name. --skip does not check the skipped records.
To store another tool's file as it is, give --format, --key-column and --value-column.

The URL of Redis is redis://[USER@]HOST[:PORT][/DATABASE], or with rediss:// or valkey://.
The default database is 0, and the summary mentions others that have keys.
The user needs +@read +@connection ~*, and +info for the checks of other databases and of replicas.
A password in the URL works, but other users of the machine can see it briefly.
A lost connection, or 30s without an answer (--timeout), ends the import; run it again to add what is missing.
Hashes that are not UTF-8 or have expiring fields, keys over 64 KiB and the empty key are left out.
A value above a lowered limits.maxValueBytes stops the import. If the adapters use a view, give its --prefix.

Examples:
  kvorum import all.jsonl.gz
  kvorum import users.csv --key-column id --prefix users/ --dry-run
  kvorum import orders.csv --collection orders --key-column id --json-columns total
  kvorum import --from redis://127.0.0.1:6379 --redis-sessions`,
    )
    .option('--from-user <name>', 'user in the other store')
    .option('--from-password-file <file>', 'file with the password for the other store')
    .option('--from-cacert <file>', 'CA certificate that verifies the other store')
    .option('--from-cert <file>', 'client certificate for the other store')
    .option('--from-key <file>', 'private key of --from-cert')
    .option('--redis-match <pattern>', 'import only the keys that match, such as "sess:*"')
    .option(
      '--redis-sessions [prefix]',
      'move the sessions of connect-redis to kvorum/session (default prefix: sess:)',
    )
    .option(
      '--redis-keyv <namespace>',
      'move a namespace of @keyv/redis to kvorum/keyv; may be repeated',
      collect,
    )
    .option('--redis-hashes', 'import hashes as JSON objects')
    .option('--redis-partial', 'exit with 0 even if keys are left out, such as lists and sets')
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
  const ofFile = from !== undefined && FILE_FLAGS.find((name) => name in flags);
  if (ofFile) throw invalidArgument(`flags such as ${flagOf(ofFile)} are for files, not --from`);
  if (from !== undefined && /^(redis|valkey)s?:/i.test(from))
    return (await import('./redis_import.ts')).openRedis(from, flags, globals.timeout);
  const ofRedis = Object.keys(flags).find((name) => name.startsWith('redis'));
  if (ofRedis) throw invalidArgument(`flags such as ${flagOf(ofRedis)} need --from redis://HOST:PORT`);
  if (from === undefined) return sourceOfFile(file, flags);
  const remedy = /^https?:/i.test(from)
    ? 'for etcd, write etcd:// for http:// and etcds:// for https://; download a file first, or pipe it in'
    : 'allowed: redis://, valkey:// and etcd://; give a file without --from';
  throw invalidArgument(`--from names no known kind of store; ${remedy}`);
}

/** @throws KvError INVALID_ARGUMENT */
async function sourceOfFile(file: string | undefined, flags: FileOptions): Promise<RecordSource> {
  if (Object.keys(flags).some((name) => name.startsWith('from')))
    throw invalidArgument('the flags that begin with --from- need --from');
  if (file === undefined && process.stdin.isTTY)
    throw invalidArgument('name a file or --from, or pipe the records in');
  if (/^https?:\/\//i.test(file ?? ''))
    throw invalidArgument(
      'the file is a URL: download it first or pipe it in; for etcd, use --from etcd://HOST:PORT',
    );
  if (/^\w+:\/\//.test(file ?? '')) throw invalidArgument('the file is a URL: give it with --from');
  const { CHUNK_BYTES } = await import('../../transfer/files/text_input.ts');
  const { fileSource } = await import('../../transfer/files/file_source.ts');
  if (file === undefined || file === '-') {
    const input = inputStream();
    return fileSource('standard input', (signal) => addAbortSignal(signal, input), flags);
  }
  return fileSource(file, (signal) => createReadStream(file, { signal, highWaterMark: CHUNK_BYTES }), flags);
}
