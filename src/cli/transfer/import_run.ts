/**
 * Runs an import from any source: connects, reports progress, and says what was done.
 *
 * Invariant: an import that stops early says how far it came, and has a status other than 0.
 */
import { KvError } from '../../foundation/errors.ts';
import { realPorts } from '../../real_ports.ts';
import { RecordWriter, type WriteCounts } from '../../transfer/record_writer.ts';
import type { RecordSource } from '../../transfer/records.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { note, parseKeyArgument, print, printJson, progressReporter } from '../terminal/output.ts';

export interface WriteFlags {
  readonly prefix?: string;
  readonly overwrite?: boolean;
  readonly dryRun?: boolean;
}

export function runImport(globals: GlobalOptions, source: RecordSource, flags: WriteFlags): Promise<void> {
  const { overwrite, dryRun } = flags;
  const prefix = flags.prefix === undefined ? undefined : parseKeyArgument(flags.prefix);
  const onProgress = progressReporter(realPorts().clock, ({ records }: WriteCounts) => `${records} records`);
  const nowMs = async (): Promise<number> => Date.now();
  return withStore(
    globals,
    async (store) => {
      const writer = new RecordWriter(store, { prefix, overwrite, dryRun, nowMs, onProgress });
      try {
        await writer.write(source.read(new AbortController().signal));
      } catch (error) {
        if (error instanceof KvError) note(`stopped after ${writer.counts.records} records`);
        throw error;
      }
      if (globals.json) return printJson({ ...writer.counts, leftOut: source.leftOut() });
      print(`imported ${writer.counts.written} of ${writer.counts.records} records`);
      for (const [what, count] of Object.entries(source.leftOut())) print(`left out ${count} ${what}`);
    },
    { creates: !dryRun },
  );
}
