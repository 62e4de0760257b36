/** `kvorum collection`: lists collections, finds records, and shows, checks and drops indexes. */
import type { Command } from 'commander';
import { decodeTuple, encodeTuple } from '../../client/requests/tuples.ts';
import type { Store } from '../../client/types/store_types.ts';
import { bytesBelow } from '../../foundation/encoding/tuple_layout.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import { escapeJson } from '../../foundation/observability/text_lines.ts';
import { keyAfter } from '../../foundation/record.ts';
import { type Collection, collection } from '../../layers/collections.ts';
import { type GlobalOptions, positiveInteger, withStore } from '../endpoints.ts';
import { type KeyFlags, type KeyUse, keyIn, TEXT_OPTION, TUPLE_OPTION } from '../keys/key_syntax.ts';
import { EXIT_ABSENT, EXIT_FAILED, note, print, printJson, table } from '../terminal/output.ts';
import { findRecords } from './collection_find.ts';

interface Flags extends KeyFlags {
  readonly prefix?: string;
  readonly repair?: boolean;
}

/** Skips from collection to collection, so the number of records does not matter. */
async function collectionNames(view: Store): Promise<string[]> {
  const names: string[] = [];
  for (let { start, end } = bytesBelow(encodeTuple(['collection'])); ;) {
    const [entry] = (await view.range({ start, end, limit: 1, keysOnly: true })).entries;
    if (entry === undefined) return names;
    const [, name, section] = decodeTuple(entry.key) ?? [];
    const isCollection = typeof name === 'string' && name !== '' && section !== undefined;
    if (isCollection) names.push(name);
    start = isCollection ? bytesBelow(encodeTuple(['collection', name])).end : keyAfter(entry.key);
  }
}

/** @throws KvError NOT_FOUND */
async function requireCollection(view: Store, name: string): Promise<void> {
  if ((await view.range(['collection', name], { limit: 1, keysOnly: true })).entries.length > 0) return;
  const known = await collectionNames(view).then(
    (names) => `; known: ${names.map((one) => JSON.stringify(one)).join(', ') || 'none'}`,
    (error: unknown) => {
      // A user who may read only some collections learns no names.
      if (hasCode(error, 'PERMISSION_DENIED')) return '';
      throw error;
    },
  );
  throw new KvError('NOT_FOUND', `there is no collection ${JSON.stringify(name)}${known}`);
}

export function addCollectionCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();
  const group = program
    .command('collection')
    .description('list collections, find records, and manage indexes');
  const viewCommand = (name: string, description: string): Command =>
    group
      .command(name)
      .description(description)
      .option('--prefix <prefix>', 'the prefix of the view that holds the collection')
      .option(...TUPLE_OPTION)
      .option(...TEXT_OPTION);
  const command = (name: string, description: string): Command =>
    viewCommand(name, description).argument('<collection>');
  const withView = (flags: Flags, keyUse: KeyUse, use: (view: Store) => Promise<void>): Promise<void> =>
    withStore(globals(), async (store) =>
      use(
        flags.prefix === undefined
          ? store
          : store.withPrefix(await keyIn(store, flags.prefix, flags, keyUse)),
      ),
    );
  const withCollection = (
    name: string,
    flags: Flags,
    keyUse: KeyUse,
    use: (records: Collection<unknown>, view: Store) => Promise<void>,
  ): Promise<void> =>
    withView(flags, keyUse, async (view) => {
      await requireCollection(view, name);
      await use(collection(view, name), view);
    });

  viewCommand('list', 'list the collections with their record counts and indexes').action((flags: Flags) =>
    withView(flags, 'reads', async (view) => {
      const rows: string[][] = [];
      for (const name of await collectionNames(view)) {
        const one = collection(view, name);
        const [records, indexes] = await Promise.all([one.count(), one.indexes()]);
        if (globals().json) printJson({ name, records, indexes });
        const names = indexes.map(({ name, state }) => (state === 'ready' ? name : `${name} (${state})`));
        rows.push([name, String(records), names.join(', ') || '-']);
      }
      if (globals().json) return;
      print(rows.length === 0 ? 'no collections' : table([['collection', 'records', 'indexes'], ...rows]));
    }),
  );

  command('find', 'print the ids and records that have a value in an index; exit status 2 if there are none')
    .argument('<index>')
    .argument('<value>')
    .option('--limit <n>', 'maximum number of records', '100')
    .addHelpText(
      'after',
      `
The value is text, unless the index has it only as a number, boolean, bigint, tuple or date.
A date needs its time and zone. --tuple and --no-tuple say which you mean.

Examples:
  kvorum collection find users email ann@example.com
  kvorum collection find users age '[7]' --tuple        the number, even if there is a "7"
  kvorum collection find users login '["acme", "ann"]'  a compound value, or its first parts`,
    )
    .action((name: string, index: string, value: string, flags: Flags & { readonly limit: string }) => {
      const limit = positiveInteger('--limit', flags.limit);
      return withCollection(name, flags, 'reads', (_records, view) =>
        findRecords(view, { name, index, value, limit, tuple: flags.tuple, json: globals().json }),
      );
    });

  command('indexes', 'list the indexes and their states').action((name: string, flags: Flags) =>
    withCollection(name, flags, 'reads', async (records) => {
      const indexes = await records.indexes();
      if (globals().json) return printJson(indexes);
      const rows = indexes.map(({ name, unique, fields, state }) =>
        [name, unique ? 'unique' : 'plain', fields?.join(', ') ?? 'a function', state].map(escapeJson),
      );
      print(rows.length === 0 ? 'no indexes' : table([['index', 'kind', 'on', 'state'], ...rows]));
    }),
  );

  command('check', 'compare the indexes with the records; exit status 1 if a problem remains')
    .option('--repair', 'add missing entries and remove extra ones')
    .action((name: string, flags: Flags) =>
      withCollection(name, flags, flags.repair ? 'changes' : 'reads', async (records) => {
        const result = await records.check({ repair: flags.repair });
        const { found, repaired, problems, unchecked } = result;
        if (found > repaired) process.exitCode = EXIT_FAILED;
        if (globals().json) return printJson(result);
        for (const one of problems)
          print(escapeJson(`${one.repaired ? 'repaired' : one.kind}: ${one.message}`));
        print(`records: ${result.records}, problems: ${found}, repaired: ${repaired}`);
        if (problems.some(({ kind, repaired }) => !repaired && (kind === 'missing' || kind === 'extra')))
          note('--repair mends missing and extra entries');
        if (unchecked.length > 0)
          note(
            escapeJson(
              `not checked, because they are not ready or only the application has their function: ${unchecked.join(', ')}`,
            ),
          );
      }),
    );

  command('drop-index', 'remove an index for all programs; exit status 2 if there is none')
    .argument('<index>')
    .action((name: string, index: string, flags: Flags) =>
      withCollection(name, flags, 'changes', async (records) => {
        const result = await records.dropIndex(index);
        if (!result.dropped) process.exitCode = EXIT_ABSENT;
        if (globals().json) printJson(result);
        else print(result.dropped ? 'dropped' : 'no such index');
      }),
    );
}
