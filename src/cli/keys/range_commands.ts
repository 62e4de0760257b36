/**
 * `kvorum scan`, `ls` and `count`: commands that read key ranges.
 *
 * Scans in key order are paginated and have no size limit. Results with another sort order or a filter arrive
 * in one response, whose size the server limits.
 */
import type { Command } from 'commander';
import type { AnyKey, CountOptions, KeyEntry, RangeView, Store } from '../../client/types/store_types.ts';
import { KvError } from '../../foundation/errors.ts';
import { type GlobalOptions, positiveInteger } from '../endpoints.ts';
import { note, print, printJson } from '../terminal/output.ts';
import { printEntries } from './entry_format.ts';
import { inStore, type KeyFlags, keyParser, TEXT_OPTION, TUPLE_OPTION } from './key_syntax.ts';
import { type ReadFlags, readOptions, withReadFlags, withStoreToRead } from './read_flags.ts';

interface RangeFlags extends ReadFlags, KeyFlags {
  start?: string;
  end?: string;
}

interface ScanFlags extends RangeFlags {
  sortBy?: string;
  reverse?: boolean;
  limit?: string;
  keysOnly?: boolean;
  minModRevision?: string;
  maxModRevision?: string;
  minCreateRevision?: string;
  maxCreateRevision?: string;
}

/** Maps --sort-by values to sort targets. */
const SORT_TARGETS: Readonly<Record<string, NonNullable<RangeView['sortTarget']>>> = {
  key: 'key',
  value: 'value',
  version: 'version',
  'create-revision': 'createRevision',
  'mod-revision': 'modRevision',
};

export function addRangeCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();
  const showEntries = async (store: Store, prefix: string | undefined, flags: ScanFlags): Promise<void> =>
    printEntries(readEntries(store, await spanOf(store, prefix, flags), flags), globals(), flags);

  withRangeFlags(program.command('scan'))
    .description('print keys and values in order')
    .option('--sort-by <what>', Object.keys(SORT_TARGETS).join(', '), 'key')
    .option('--reverse', 'list in descending order')
    .option('--limit <n>', 'maximum number of keys')
    .option('--keys-only', 'print keys without values')
    .option('--min-mod-revision <n>', 'minimum modification revision of the keys')
    .option('--max-mod-revision <n>', 'maximum modification revision of the keys')
    .option('--min-create-revision <n>', 'minimum creation revision of the keys')
    .option('--max-create-revision <n>', 'maximum creation revision of the keys')
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum scan user/\n  kvorum scan --start a --end b --limit 10 --reverse\n  kvorum ' +
        'scan user/ --sort-by mod-revision --reverse --limit 5   most recently modified',
    )
    .action((prefix: string | undefined, flags: ScanFlags) =>
      withStoreToRead(globals(), flags, (store) => showEntries(store, prefix, flags)),
    );

  withRangeFlags(program.command('ls'))
    .description('print keys in order, without their values')
    .option('--reverse', 'list in descending order')
    .option('--limit <n>', 'maximum number of keys')
    .addHelpText('after', '\nExamples:\n  kvorum ls\n  kvorum ls user/ --limit 10\n  kvorum ls \'["users"]\'')
    .action((prefix: string | undefined, flags: ScanFlags) =>
      withStoreToRead(globals(), flags, (store) => showEntries(store, prefix, { ...flags, keysOnly: true })),
    );

  withRangeFlags(program.command('count'))
    .description('print the number of keys')
    .addHelpText('after', '\nExamples:\n  kvorum count\n  kvorum count user/')
    .action((prefix: string | undefined, flags: RangeFlags) =>
      withStoreToRead(globals(), flags, async (store) => {
        const count = await store.count(await spanOf(store, prefix, flags));
        if (globals().json) printJson({ count });
        else print(String(count));
      }),
    );
}

function withRangeFlags(command: Command): Command {
  return withReadFlags(
    command
      .argument('[prefix]', 'key prefix')
      .option('--start <key>', 'start of the range (inclusive)')
      .option('--end <key>', 'end of the range (exclusive)')
      .option(...TUPLE_OPTION)
      .option(...TEXT_OPTION),
  );
}

/** @throws KvError INVALID_ARGUMENT */
async function spanOf(store: Store, prefix: string | undefined, flags: RangeFlags): Promise<CountOptions> {
  const [read, prefixes] = [readOptions(flags), [prefix, flags.start, flags.end]];
  const parse = await keyParser({ prefixes }, flags, inStore(store, read));
  const key = (typed: string | undefined): AnyKey | undefined =>
    typed === undefined ? undefined : parse(typed);
  return { ...read, prefix: key(prefix), start: key(flags.start), end: key(flags.end) };
}

async function* readEntries(
  store: Store,
  span: CountOptions,
  flags: ScanFlags,
): AsyncGenerator<KeyEntry<Uint8Array | undefined>, void, undefined> {
  const { reverse = false, keysOnly = false } = flags;
  const limit = parseOptionalInteger('--limit', flags.limit);
  const view: RangeView = {
    sortTarget: parseSortTarget(flags.sortBy),
    minModRevision: parseOptionalInteger('--min-mod-revision', flags.minModRevision),
    maxModRevision: parseOptionalInteger('--max-mod-revision', flags.maxModRevision),
    minCreateRevision: parseOptionalInteger('--min-create-revision', flags.minCreateRevision),
    maxCreateRevision: parseOptionalInteger('--max-create-revision', flags.maxCreateRevision),
  };
  const { sortTarget, ...filters } = view;
  if (sortTarget === 'key' && Object.values(filters).every((filter) => filter === undefined)) {
    yield* store.scan({ ...span, reverse, limit, keysOnly });
    return;
  }
  const sortOrder = reverse ? 'descend' : 'ascend';
  const { entries, more } = await store.range({ ...span, ...view, sortOrder, limit, keysOnly });
  yield* entries;
  // Warn if the response size limit, not --limit, truncated the result.
  if (more && entries.length !== limit) note('output truncated: more keys match than fit in one response');
}

function parseOptionalInteger(name: string, text: string | undefined): number | undefined {
  return text === undefined ? undefined : positiveInteger(name, text);
}

/** @throws KvError INVALID_ARGUMENT */
function parseSortTarget(text = 'key'): NonNullable<RangeView['sortTarget']> {
  const target = Object.hasOwn(SORT_TARGETS, text) ? SORT_TARGETS[text] : undefined;
  if (target !== undefined) return target;
  throw new KvError(
    'INVALID_ARGUMENT',
    `--sort-by is ${JSON.stringify(text)}, allowed: ${Object.keys(SORT_TARGETS).join(', ')}`,
  );
}
