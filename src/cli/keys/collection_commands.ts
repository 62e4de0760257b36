/** `kvorum collection`: shows, checks and drops the indexes of `kvorum/collections`. */
import type { Command } from 'commander';
import { KvError } from '../../foundation/errors.ts';
import { escapeJson } from '../../foundation/observability/text_lines.ts';
import { type Collection, collection } from '../../layers/collections.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { EXIT_ABSENT, EXIT_FAILED, note, print, printJson, table } from '../terminal/output.ts';
import { type KeyFlags, type KeyUse, keyIn, TEXT_OPTION, TUPLE_OPTION } from './key_syntax.ts';

interface Flags extends KeyFlags {
  readonly prefix?: string;
  readonly repair?: boolean;
}

export function addCollectionCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();
  const group = program.command('collection').description('show, check and drop the indexes of a collection');
  const command = (name: string, description: string): Command =>
    group
      .command(name)
      .description(description)
      .argument('<collection>')
      .option('--prefix <prefix>', 'the prefix of the view that holds the collection')
      .option(...TUPLE_OPTION)
      .option(...TEXT_OPTION);
  const withCollection = (
    name: string,
    flags: Flags,
    keyUse: KeyUse,
    use: (records: Collection<unknown>) => Promise<void>,
  ) =>
    withStore(globals(), async (store) => {
      const view =
        flags.prefix === undefined
          ? store
          : store.withPrefix(await keyIn(store, flags.prefix, flags, keyUse));
      const { entries } = await view.range(['collection', name], { limit: 1, keysOnly: true });
      if (entries.length === 0)
        throw new KvError('NOT_FOUND', `there is no collection ${JSON.stringify(name)}`);
      await use(collection(view, name));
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
