/** Opens a restore point in a `kvorum backup start` archive as input for the restore commands. */
import type { PointInTimeSource } from '../../node/offline/past_store.ts';
import type { ReplayProgress, ReplayTarget } from '../../node/offline/replay.ts';
import { openArchive } from '../backup/target_flags.ts';
import { progressReporter } from '../terminal/progress_notes.ts';

export interface ArchiveRestoreSource {
  readonly past: PointInTimeSource;
  close(): Promise<void>;
}

/** @throws KvError NOT_FOUND if the archive does not cover `moment`. The message lists the covered ranges. */
export async function openRestoreSource(
  from: string,
  encryptKeyFile: string | undefined,
  moment: ReplayTarget,
  isQuiet: boolean,
): Promise<ArchiveRestoreSource> {
  const [{ ArchiveReader }, { markReading }] = await Promise.all([
    import('../../backup/archive/archive_reader.ts'),
    import('../../backup/archive/reading_mark.ts'),
  ]);
  const { target, key, ports } = await openArchive({
    to: from,
    ...(encryptKeyFile !== undefined && { encryptKeyFile }),
  });
  try {
    const reader = new ArchiveReader(target, key);
    const plan = await reader.plan(moment);
    const unmark = await markReading(target, plan.snapshot, ports);
    const close = (): Promise<void> => unmark().finally(() => target.close());
    try {
      const { sizeBytes } = await reader.parts(plan.snapshot);
      const chunks = reader.snapshot(plan.snapshot);
      const onProgress = isQuiet ? undefined : progressReporter(ports.clock, progressLine);
      return {
        close,
        past: { moment, snapshot: { sizeBytes, chunks }, entries: reader.entries(plan), onProgress },
      };
    } catch (error) {
      await close();
      throw error;
    }
  } catch (error) {
    target.close();
    throw error;
  }
}

const progressLine = ({ entries, revision, timeMs }: ReplayProgress): string =>
  `${entries} entries after the snapshot: revision ${revision}, ${new Date(timeMs).toISOString()}`;
