/**
 * `kvorum audit`: verifies and prints a node's audit log. Reads the files directly, so the node need not be
 * running.
 *
 * `verify` exits with 0 if the log is intact, 1 if it is not, and 2 if it is unreadable or empty, or the
 * command line is wrong.
 */

import { existsSync, readFileSync } from 'node:fs';
import type { Command } from 'commander';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { fieldsOf, isObject } from '../../foundation/is_object.ts';
import { escapeJson, oneLine } from '../../foundation/observability/text_lines.ts';
import { counted } from '../../foundation/wording/counted.ts';
import type { ChainedRecord } from '../../security/audit/chain.ts';
import { HeadVerifier, headText } from '../../security/audit/chain.ts';
import { isDenial } from '../../security/audit/denials.ts';
import { type LogLine, listFileNumbers, logLines, readHead } from '../../security/audit/log_files.ts';
import type { RecordPosition, VerifyResult } from '../../security/audit/verify_log.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import { NodeDisk } from '../../storage/disk/node_disk.ts';
import { signingFiles } from '../certificates/folder_layout.ts';
import { certsDirOf, type GlobalOptions } from '../endpoints.ts';
import { collect } from '../repeated_flags.ts';
import { fail, note, print, printJson } from '../terminal/output.ts';
import { parseTimestamp } from '../terminal/timestamps.ts';

const EXIT_VERIFY_FAILED = 1;
const EXIT_UNREADABLE = 2;

interface VerifyFlags {
  readonly key: readonly string[];
  readonly head: readonly string[];
}

interface ShowFlags {
  readonly user?: string;
  readonly since?: string;
  readonly operation?: string;
  readonly denied?: boolean;
}

export function addAuditCommands(program: Command): void {
  const audit = program
    .command('audit')
    .description("verify and read a node's audit log (docs/operations/security.md)");
  const isJson = (): boolean => program.opts<GlobalOptions>().json === true;

  const verifyCommand = audit
    .command('verify')
    .description('detect modified, deleted, reordered or truncated records')
    .argument('<directory>', 'audit log directory')
    .option(
      '--key <file>',
      'public key or certificate of audit.signKeyFile, in PEM; may be repeated (default: audit-pub.pem of --certs-dir)',
      collect,
      [],
    )
    .option(
      '--head <hash:sequence>',
      'previously saved head that the log must contain; may be repeated',
      collect,
      [],
    )
    .addHelpText(
      'after',
      '\nExit status: 0 intact, 1 verification failed, 2 unreadable, empty or usage error.',
    )
    .exitOverride((error) => process.exit(error.exitCode === 0 ? 0 : EXIT_UNREADABLE))
    .action(async (directory: string, flags: VerifyFlags) => {
      try {
        const hasCert = program.opts<GlobalOptions>().cert !== undefined;
        // A script may give its TLS options to every command. The private key then belongs to --cert.
        const key = flags.key.filter((file) => !(hasCert && readKey(file).includes('PRIVATE KEY')));
        if (key.length === 0) key.push(...keysOfFolder(program.opts()));
        const result = await verify(directory, { ...flags, key });
        if (isJson()) printJson(result);
        else print(formatVerdict(result, key.length > 0));
        if (!result.sound) process.exitCode = EXIT_VERIFY_FAILED;
      } catch (error) {
        fail(toUserError(error), isJson());
        process.exitCode = EXIT_UNREADABLE;
      }
    });

  audit
    .command('head')
    .description(
      'print the head of the log as HASH:SEQUENCE; save it elsewhere so that `verify` can detect truncation',
    )
    .argument('<directory>', 'audit log directory')
    .action(async (directory: string) => {
      const head = await readHead(new NodeDisk(), directory).catch((error) =>
        Promise.reject(toUserError(error)),
      );
      if (isJson()) printJson(head);
      else print(headText(head));
    });

  const showCommand = audit
    .command('show')
    .description('print audit records')
    .argument('<directory>', 'audit log directory')
    .option('--user <name>', "show only this user's records")
    .option(
      '--since <time>',
      'show only records since this time: 30m, "2 days ago", 10:00 or 2026-12-18T08:00Z',
    )
    .option('--operation <name>', 'show only this operation, such as put or login')
    .option('--denied', 'show only denied requests')
    .action(async (directory: string, { user, since, operation, denied }: ShowFlags) => {
      const filter = {
        user,
        sinceMs: since === undefined ? undefined : parseTimestamp('--since', since, Date.now()),
        operation,
        denied,
      };
      try {
        const disk = new NodeDisk();
        if ((await listFileNumbers(disk, directory)).length === 0)
          note(`warning: ${directory} holds no audit records: is it the audit log's directory?`);
        for await (const record of readRecords(disk, directory, filter))
          if (isJson()) print(escapeJson(record.line));
          else print(oneLine(recordText(record.fields)));
      } catch (error) {
        throw toUserError(error);
      }
    });

  // The program's --key and --user take their values wherever they stand. These commands never connect.
  program.on('option:key', (file: string) =>
    verifyCommand.setOptionValue('key', collect(file, verifyCommand.opts<VerifyFlags>().key)),
  );
  program.on('option:user', (name: string) => showCommand.setOptionValue('user', name));
  // The program, too, is what reports a --key without a value.
  program.exitOverride(({ code }) => {
    if (code === 'commander.optionMissingArgument' && process.argv.join(' ').includes(' audit verify '))
      process.exit(EXIT_UNREADABLE);
  });
}

/** KVORUM_CERTS_DIR may name the folder of a client, which has no such key. */
function keysOfFolder(globals: GlobalOptions): string[] {
  const folder = certsDirOf(globals);
  if (folder === undefined) return [];
  const { certFile } = signingFiles(folder, 'audit');
  if (existsSync(certFile)) return [certFile];
  if (globals.certsDir === undefined) return [];
  throw new KvError('NOT_FOUND', `${certFile} is missing: pass the public key with --key`);
}

async function verify(directory: string, flags: VerifyFlags): Promise<VerifyResult> {
  const { verifyLog } = await import('../../security/audit/verify_log.ts');
  const keys = flags.key.map((file) => new HeadVerifier(readKey(file), file));
  const result = await verifyLog(new NodeDisk(), directory, { keys, heads: flags.head.map(parseHead) });
  if (result.records > 0 || flags.head.length > 0) return result;
  throw new KvError('NOT_FOUND', `${directory} holds no audit records: there is nothing to verify`);
}

function readKey(file: string): string {
  try {
    return decodeTextFile(readFileSync(file));
  } catch (error) {
    throw new KvError('INVALID_ARGUMENT', `--key can't be read: ${messageOf(error)}`);
  }
}

function parseHead(text: string): ChainedRecord {
  const [, hash, sequence] = /^([0-9a-f]{64}):(\d{1,15})$/.exec(text) ?? [];
  if (hash === undefined)
    throw new KvError('INVALID_ARGUMENT', `--head is ${JSON.stringify(text)}, allowed: HASH:SEQUENCE`);
  return { hash, sequence: Number(sequence) };
}

function formatVerdict(result: VerifyResult, isKeyGiven: boolean): string {
  const { sound, records, stretches, problems, problemCount, signedUpTo, endsWithStop } = result;
  const lines = problems.map(({ file, line, message }) => `${file}:${line}: ${message}`);
  if (problemCount > problems.length) lines.push(`and ${problemCount - problems.length} more problems`);
  lines.push(
    sound
      ? `sound: ${counted(records, 'records')}`
      : `NOT SOUND: ${counted(problemCount, 'problems')} in ${counted(records, 'records')}`,
  );
  for (const { from, to } of stretches)
    lines.push(`  hash chain intact from ${positionText(from)} to ${positionText(to)}`);
  if (!isKeyGiven) lines.push('  signatures were not checked: pass the public key with --key');
  else if (signedUpTo !== undefined) lines.push(`  signed up to ${positionText(signedUpTo)}`);
  if (!endsWithStop)
    lines.push('  no final stop record: the node is running or has crashed, or the log was truncated');
  if (result.head !== undefined) lines.push(`  head ${result.head}`);
  return lines.map(oneLine).join('\n');
}

const positionText = ({ sequence, time }: RecordPosition): string => `record ${sequence} (${time})`;

function toUserError(error: unknown): unknown {
  if (!(error instanceof DiskError)) return error;
  return new KvError(error.code === 'NOT_FOUND' ? 'NOT_FOUND' : 'INVALID_ARGUMENT', error.message, {
    cause: error,
  });
}

/**
 * The record fields from docs/reference/audit_format.md. They are typed `unknown` because the file is
 * untrusted.
 */
interface Fields {
  readonly time?: unknown;
  readonly event?: unknown;
  readonly user?: unknown;
  readonly door?: unknown;
  readonly address?: unknown;
  readonly operation?: unknown;
  readonly keys?: unknown;
  readonly ranges?: unknown;
  readonly result?: unknown;
}

interface RecordFilter {
  readonly user?: string | undefined;
  readonly sinceMs?: number | undefined;
  readonly operation?: string | undefined;
  readonly denied?: boolean | undefined;
}

/** Yields the matching records. Skips malformed lines, which `kvorum audit verify` reports. */
export async function* readRecords(
  disk: Disk,
  directory: string,
  filter: RecordFilter,
): AsyncGenerator<{ readonly line: string; readonly fields: Fields }> {
  for await (const lines of logLines(disk, directory)) {
    for (const line of lines) {
      const fields = recordOf(line);
      if (fields !== undefined && matchesFilter(fields, filter))
        yield { line: line.bytes.toString(), fields };
    }
  }
}

function recordOf({ bytes, isComplete }: LogLine): Fields | undefined {
  if (!isComplete) return undefined;
  try {
    const parsed: unknown = JSON.parse(bytes.toString());
    return isObject(parsed) ? parsed : undefined;
  } catch {
    // The line is not valid JSON, so skip it.
    return undefined;
  }
}

function matchesFilter(fields: Fields, { user, sinceMs, operation, denied }: RecordFilter): boolean {
  return (
    (user === undefined || fields.user === user) &&
    (operation === undefined || fields.operation === operation) &&
    (denied !== true || isDenial(fields.result)) &&
    (sinceMs === undefined || Date.parse(formatValue(fields.time)) >= sinceMs)
  );
}

/**
 * Fields left out of the trailing `name=value` list, because they have their own column or are not displayed.
 */
const FIXED_FIELDS: readonly string[] = [
  'sequence',
  'time',
  'event',
  'user',
  'by',
  'door',
  'address',
  'operation',
  'keys',
  'ranges',
  'result',
  'hash',
  'previous',
  'signature',
];

/** `2026-12-24T08:00:00.000Z  ann  rest 10.0.0.7  put app/x  OK  revision=12 tookMs=1.2` */
export function recordText(fields: Fields): string {
  const { time, event, user, door, address, operation, keys, ranges, result } = fields;
  const parts = [formatValue(time)];
  if (event === 'call') {
    parts.push(words(user ?? '-'), words(door ?? '-', address));
    parts.push(words(operation, ...listOf(keys), ...listOf(ranges).map(rangeText)), formatValue(result));
  } else parts.push(`[${words(event, operation)}]`);
  const others = Object.entries(fields).filter(([name]) => !FIXED_FIELDS.includes(name));
  parts.push(others.map(([name, value]) => `${name}=${formatValue(value)}`).join(' '));
  return parts.join('  ').trimEnd();
}

const words = (...values: unknown[]): string =>
  values
    .filter((value) => value !== undefined)
    .map(formatValue)
    .join(' ');
const listOf = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : []);
const formatValue = (value: unknown): string =>
  typeof value === 'object' ? JSON.stringify(value) : String(value);

function rangeText(range: unknown): string {
  const { from, to = 'the end' } = fieldsOf(range);
  return `[${formatValue(from)}, ${formatValue(to)})`;
}
