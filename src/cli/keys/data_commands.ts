/** `kvorum put get del incr watch`: reading and writing data from the command line. */

import type { Command } from 'commander';
import { isTuple } from '../../client/requests/tuples.ts';
import type { AnyKey, Store, WatchOptions } from '../../client/types/store_types.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import { formatDuration, parseDurationMs } from '../../foundation/wording/durations.ts';
import { deletePrefix } from '../../layers/delete_prefix.ts';
import { type GlobalOptions, positiveInteger, withStore } from '../endpoints.ts';
import { standardInput } from '../terminal/input.ts';
import { deleteAliases, EXIT_ABSENT, note, print, printJson } from '../terminal/output.ts';
import { confirmDeleting, YES_OPTION } from './deleting_everything.ts';
import { entryJson, eventJson, eventLine, printEntries } from './entry_format.ts';
import {
  appendedKey,
  type KeyFlags,
  keyIn,
  keysToWatch,
  shownKey,
  TEXT_OPTION,
  TUPLE_OPTION,
} from './key_syntax.ts';
import { parseLeaseId } from './lease_commands.ts';
import { type ReadFlags, readOptions, withReadFlags, withStoreToRead } from './read_flags.ts';
import { RAW_OPTION, writeRecord } from './record_writes.ts';
import { printValue, withKeptTypes } from './rich_values.ts';

interface DeleteFlags extends KeyFlags {
  readonly prefix?: boolean;
  readonly all?: boolean;
  readonly yes?: boolean;
}

interface PutFlags extends KeyFlags {
  readonly ttl?: string;
  readonly keepTtl?: true;
  readonly appendRevision?: true;
  readonly lease?: string;
  readonly raw?: true;
}

export function addDataCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();

  program
    .command('put')
    .alias('set')
    .description('write a key (value from standard input when it is "-")')
    .argument('<key>')
    .argument('<value>')
    .option('--ttl <time>', 'time to live of the key: 5s, 10m, 2h')
    .option('--keep-ttl', 'an existing key keeps its expiry; --ttl applies only to a new one')
    .option('--append-revision', 'append the revision of the write as 16 digits; a tuple gets a further part')
    .option('--lease <id>', 'attach the key to a lease (see kvorum lease grant)')
    .option('--raw', 'store exactly these bytes, without the types of a rich value that they replace')
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum put colour blue\n  kvorum put session/42 alice --ttl 30s\n  kvorum put logo - < logo.png',
    )
    .action((key: string, value: string, flags: PutFlags) =>
      withStore(
        globals(),
        async (store) => {
          const ttlMs = flags.ttl === undefined ? undefined : parseDurationMs('--ttl', flags.ttl);
          const lease = flags.lease === undefined ? undefined : parseLeaseId(flags.lease);
          const given = value === '-' ? await standardInput() : value;
          const { keepTtl, appendRevision, raw } = flags;
          const options = { ttlMs, lease, keepTtl, appendRevision, raw };
          const name = await keyIn(store, key, flags, 'creates');
          const data = raw || appendRevision ? given : await withKeptTypes(store, name, given);
          const record = appendRevision
            ? undefined
            : await writeRecord(store, name, data, { ttlMs, lease, keepsTtl: keepTtl });
          const { revision } = record ?? (await store.put(name, data, options));
          const written = appendRevision ? shownKey(appendedKey(name, revision), flags) : key;
          if (globals().json) printJson({ key: written, revision });
          else print(`OK revision ${revision}${appendRevision && isTuple(name) ? `, key ${written}` : ''}`);
          reportExpiry(ttlMs, flags);
        },
        { creates: true },
      ),
    );

  withReadFlags(program.command('get'))
    .description("print a key's value; exit status 2 when there is no such key")
    .argument('<key>')
    .option('--prefix', 'print all keys that begin with KEY, with their values (as `kvorum scan` does)')
    .option('--plain', 'print a value of richCodec() as plain JSON also into a pipe or file, to edit it')
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum get colour\n  kvorum get logo > logo.png\n  kvorum get colour --json\n  kvorum get colour --level eventual',
    )
    .action((key: string, flags: ReadFlags & KeyFlags & { prefix?: boolean; plain?: boolean }) =>
      withStoreToRead(globals(), flags, async (store) => {
        const read = readOptions(flags);
        const name = await keyIn(store, key, flags, 'reads', read);
        if (flags.prefix === true)
          return printEntries(store.scan({ ...read, prefix: name }), globals(), flags);
        const entry = await store.getEntry(name, read);
        if (entry === undefined) {
          process.exitCode = EXIT_ABSENT;
          if (globals().json) printJson(null);
          else note(`no key ${quoted(key, name)}`);
        } else if (globals().json) printJson(entryJson(entry, flags));
        else printValue(entry.value, flags);
      }),
    );

  program
    .command('del')
    .aliases(deleteAliases('del'))
    .description('delete a key; exit status 2 if it does not exist')
    .argument('[key]')
    .option('--prefix', 'delete all keys that begin with KEY')
    .option('--all', 'delete all keys')
    .option(...YES_OPTION)
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .addHelpText('after', '\nExamples:\n  kvorum del colour\n  kvorum del user/ --prefix')
    .action((key: string | undefined, flags: DeleteFlags) =>
      withStore(globals(), (store) =>
        flags.prefix === true || flags.all === true
          ? deleteMany(store, key, flags, globals())
          : deleteOne(store, key, flags, globals()),
      ),
    );

  program
    .command('incr')
    .description('add to a counter atomically and print its new value; a missing key counts as 0')
    .argument('<key>')
    .argument('[amount]', 'a whole number, which may be negative', '1')
    .option('--ttl <time>', 'time to live of the key: 5s, 10m, 2h (default: the key keeps its expiry)')
    .option('--keep-ttl', 'an existing key keeps its expiry; --ttl applies only to a new one')
    .option(...RAW_OPTION)
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum incr visits\n  kvorum incr stock -3\n  kvorum incr logins/ann --ttl 1m --keep-ttl',
    )
    .action((key: string, amount: string, flags: PutFlags) => increment(key, amount, flags, globals()));

  program
    .command('watch')
    .description('print changes as they happen, until Ctrl-C')
    .argument('[key]', 'key to watch, or a prefix with --prefix (default: all keys)')
    .option('--prefix', 'watch all keys that begin with KEY')
    .option('--from <revision>', 'revision to start watching from')
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .addHelpText('after', '\nExamples:\n  kvorum watch colour\n  kvorum watch user/ --prefix --from 1')
    .action((key: string | undefined, flags: KeyFlags & { prefix?: boolean; from?: string }) => {
      if (flags.prefix && key === undefined) {
        throw new KvError('INVALID_ARGUMENT', '--prefix needs a KEY; omit both to watch all keys');
      }
      return withStore(globals(), async (store) => {
        const stop = new AbortController();
        process.once('SIGINT', () => stop.abort());
        const fromRevision = flags.from === undefined ? undefined : positiveInteger('--from', flags.from);
        const targets = key === undefined ? [undefined] : await keysToWatch(store, key, flags);
        let watches = targets.length;
        const watch = async (target: AnyKey | undefined): Promise<void> => {
          const watchOptions: WatchOptions = flags.prefix ? { prefix: target } : { key: target };
          note(describeWatch(key, target, flags));
          try {
            for await (const event of store.watch({ ...watchOptions, fromRevision, signal: stop.signal })) {
              if (globals().json) printJson(eventJson(event, flags));
              else print(eventLine(event, flags));
            }
          } catch (error) {
            if (hasCode(error, 'PERMISSION_DENIED') && --watches > 0)
              note(`one watch ended: ${error.message}`);
            else if (!stop.signal.aborted) throw error;
          }
        };
        await Promise.all(targets.map(watch)).finally(() => stop.abort());
      });
    });
}

const quoted = (typed: string, key: AnyKey | undefined): string =>
  isTuple(key) ? typed : JSON.stringify(typed);

function describeWatch(
  key: string | undefined,
  target: AnyKey | undefined,
  flags: { prefix?: boolean },
): string {
  if (key === undefined) return 'watching every key';
  if (flags.prefix) return `watching all keys that begin with ${quoted(key, target)}`;
  const hint = /[/:._-]$/.test(key) ? '; use --prefix to watch all keys that begin with it' : '';
  return `watching the key ${quoted(key, target)}${hint}`;
}

async function increment(
  key: string,
  amount: string,
  flags: PutFlags,
  globals: GlobalOptions,
): Promise<void> {
  const by = Number(amount);
  if (!/^[+-]?\d+$/.test(amount) || !Number.isSafeInteger(by))
    throw new KvError(
      'INVALID_ARGUMENT',
      `the amount is ${JSON.stringify(amount)}, allowed: a whole number within ±${Number.MAX_SAFE_INTEGER}`,
    );
  const { ttl, keepTtl, raw } = flags;
  if (keepTtl && ttl === undefined)
    throw new KvError('INVALID_ARGUMENT', '--keep-ttl needs --ttl: without it a counter keeps its expiry');
  const ttlMs = ttl === undefined ? undefined : parseDurationMs('--ttl', ttl);
  const add = async (store: Store): Promise<number> => {
    const counter = await keyIn(store, key, flags, 'creates');
    return store.increment(counter, { by, ttlMs, keepTtl, raw });
  };
  const value = await withStore(globals, add, { creates: true });
  if (globals.json) printJson({ key, value });
  else print(String(value));
  reportExpiry(ttlMs, flags);
}

function reportExpiry(ttlMs: number | undefined, { keepTtl }: PutFlags): void {
  if (ttlMs !== undefined)
    note(`${keepTtl ? 'if the key is new, it ' : ''}expires in ${formatDuration(ttlMs)}`);
}

async function deleteOne(
  store: Store,
  key: string | undefined,
  flags: DeleteFlags,
  { json }: GlobalOptions,
): Promise<void> {
  if (key === undefined)
    throw new KvError('INVALID_ARGUMENT', 'missing key: specify KEY, KEY --prefix, or --all');
  await confirmDeleting(store, [], flags);
  const name = await keyIn(store, key, flags, 'changes');
  const { deleted, revision } = (await writeRecord(store, name, undefined)) ?? (await store.delete(name));
  if (!deleted) process.exitCode = EXIT_ABSENT;
  if (json) printJson({ key, deleted, revision });
  else print(deleted ? `deleted, revision ${revision}` : 'no such key');
}

/**
 * An empty prefix requires --all, so that an unset shell variable cannot wipe the store.
 * @throws KvError INVALID_ARGUMENT
 */
async function deleteMany(
  store: Store,
  typed: string | undefined,
  flags: DeleteFlags,
  { json }: GlobalOptions,
): Promise<void> {
  const prefix = typed ?? '';
  if (flags.all && (prefix !== '' || flags.prefix))
    throw new KvError(
      'INVALID_ARGUMENT',
      '--all deletes every key and cannot be combined with KEY or --prefix',
    );
  const keys = flags.all ? '' : await keyIn(store, prefix, flags, 'changes');
  if (!flags.all && keys.length === 0)
    throw new KvError('INVALID_ARGUMENT', 'the prefix is empty; use --all to delete every key');
  await confirmDeleting(store, [{ prefix: keys }], flags);
  const { deleted, revision } = await deletePrefix(store, keys);
  if (deleted === 0) process.exitCode = EXIT_ABSENT;
  if (json) printJson({ prefix, deleted, revision });
  else print(`deleted ${deleted}, revision ${revision}`);
}
