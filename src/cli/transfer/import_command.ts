/** `kvorum import`: its flags, and the choice of the source. import_run.ts does the work. */
import type { Command } from 'commander';
import { invalidArgument } from '../../foundation/errors.ts';
import type { RecordSource } from '../../transfer/records.ts';
import type { GlobalOptions } from '../endpoints.ts';
import type { WriteFlags } from './import_run.ts';

interface ImportFlags extends WriteFlags {
  readonly from?: string;
}

export function addImport(program: Command): void {
  program
    .command('import')
    .description('write the records of a file or of another store')
    .argument('[file]', 'JSON lines, JSON, CSV or TSV, with or without gzip (default: standard input)')
    .option('--from <url>', 'read another store instead of a file')
    .option('--prefix <prefix>', 'put this before every key')
    .option('--overwrite', 'replace the values of existing keys (default: keep them)')
    .option('--dry-run', 'check and count the records, but write nothing')
    .action(async (file: string | undefined, flags: ImportFlags) => {
      if (file !== undefined && flags.from !== undefined)
        throw invalidArgument('give either a file or --from');
      const source = await sourceOf(file, flags);
      // Imported lazily, like the sources, because other commands do not need these modules.
      const { runImport } = await import('./import_run.ts');
      await runImport(program.opts<GlobalOptions>(), source, flags);
    });
}

/** @throws KvError INVALID_ARGUMENT */
async function sourceOf(file: string | undefined, flags: ImportFlags): Promise<RecordSource> {
  const { from } = flags;
  if (from === undefined) throw invalidArgument(`cannot read ${file ?? 'standard input'}: use --from`);
  throw invalidArgument('--from names no known kind of store; give a file without --from');
}
