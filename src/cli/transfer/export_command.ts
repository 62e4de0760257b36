/** `kvorum export`: its flags. export_run.ts does the work. */
import { type Command, Option } from 'commander';
import { FORMATS } from '../../transfer/formats.ts';
import type { GlobalOptions } from '../endpoints.ts';
import { TEXT_OPTION, TUPLE_OPTION } from '../keys/key_syntax.ts';
import { collect } from '../repeated_flags.ts';
import type { ExportFlags } from './export_run.ts';

export function addExport(program: Command): void {
  program
    .command('export')
    .description('write keys and values, as of one revision, to a file for kvorum import')
    .argument('[file]', 'an existing file is replaced once the export is complete (default: standard output)')
    .addOption(new Option('--format <format>', "default: the file's extension, else jsonl").choices(FORMATS))
    .option('--gzip', 'compress (default: if the name ends in .gz)')
    .option('--prefix <prefix>', 'export only the keys with this prefix')
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION)
    .option(
      '--collection <name>',
      'export the records of this collection as rows; --prefix is that of its view',
    )
    .option(
      '--key-column <name>',
      "the column for the records' ids (default: id); may be repeated, for the parts of tuples",
      collect,
    )
    .option('--leased', 'export keys that have a lease too, as permanent keys')
    .option('--caches', 'export the entries and bounds of caches too')
    .addHelpText(
      'after',
      '\nExamples:\n  kvorum export all.jsonl.gz\n  kvorum export users.csv --prefix users/\n  kvorum export orders.csv --collection orders',
    )
    .action(async (file: string | undefined, flags: ExportFlags) => {
      // Imported lazily, because other commands do not need these modules.
      const { runExport } = await import('./export_run.ts');
      await runExport(program.opts<GlobalOptions>(), file === '-' ? undefined : file, flags);
    });
}
