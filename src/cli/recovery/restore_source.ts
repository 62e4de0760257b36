/** Opens a restore point in a `kvorum backup start` archive as input for the restore commands. */
import type { ArchivedPastResult } from '../../backup/archived_past.ts';
import type { PointInTimeSource, ReplayProgress, ReplayTarget } from '../../node/offline/past_store.ts';
import { openArchive } from '../backup/target_flags.ts';
import { note } from '../terminal/output.ts';
import { progressReporter } from '../terminal/progress_notes.ts';

export interface SourceFlags {
  readonly from?: string;
  readonly encryptKeyFile?: string;
  readonly generation?: string;
}

/**
 * Runs `build` on the archive's state at `moment`, and prints what the operator should know about the choice.
 * @throws KvError as `readArchivedPast`
 */
export async function withRestoreSource<T>(
  { from = '', encryptKeyFile, generation }: SourceFlags,
  moment: ReplayTarget,
  isQuiet: boolean,
  build: (past: PointInTimeSource) => Promise<T>,
): Promise<ArchivedPastResult<T>> {
  const { readArchivedPast } = await import('../../backup/archived_past.ts');
  const archive = await openArchive({ to: from, encryptKeyFile });
  try {
    const onProgress = isQuiet ? undefined : progressReporter(archive.ports.clock, progressLine);
    const read = await readArchivedPast(archive, { ...moment, generation }, (past) =>
      build({ ...past, onProgress }),
    );
    for (const line of read.notes) note(line);
    return read;
  } finally {
    archive.target.close();
  }
}

const progressLine = ({ entries, revision, timeMs }: ReplayProgress): string =>
  `${entries} entries after the snapshot: revision ${revision}, ${new Date(timeMs).toISOString()}`;
