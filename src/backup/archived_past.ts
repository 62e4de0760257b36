/**
 * Feeds a restore from an archive, and works around missing and damaged objects.
 *
 *     const { result } = await readArchivedPast({ target, key, ports }, { timeMs }, (past) =>
 *       restoreToPointInTime(options, past));
 *
 * Invariant: a fallback changes the objects that are read, never the generation or the restore point.
 */
import { KvError } from '../foundation/errors.ts';
import type { Ports } from '../foundation/ports.ts';
import type { Entry } from '../raft/types.ts';
import type { Lineage } from '../wire/messages/lineage.ts';
import { damagedName, isDamage, snapshotName } from './archive/archive_format.ts';
import { ArchiveReader, readArchive } from './archive/archive_reader.ts';
import type { ArchiveTarget } from './archive/archive_target.ts';
import { coverageOf } from './archive/coverage.ts';
import { planRestore, type RestorePlan, type RestorePoint } from './archive/restore_plan.ts';
import type { EncryptionKey } from './archive/sealed_object.ts';
import { markReading } from './archiver/retention.ts';
import { assertReliableTime } from './clock_record.ts';

export interface OpenedArchive {
  readonly target: ArchiveTarget;
  readonly key?: EncryptionKey | undefined;
  readonly ports: Ports;
}

/** The input of `restoreToPointInTime` and `openAtPointInTime`. */
interface ArchivedPast {
  readonly snapshot: { readonly sizeBytes: number; readonly chunks: AsyncIterable<Uint8Array> };
  readonly entries: AsyncIterable<readonly Entry[]>;
  readonly moment: RestorePoint;
  /** The highest revision of any generation. */
  readonly knownRevision: number;
  readonly parent: { readonly clusterId: string; readonly lineage: Lineage };
}

export interface ArchivedPastResult<T> {
  readonly result: T;
  /** The name of the generation that was read. */
  readonly generation: string;
  /** What the operator should know: skipped objects, and what other generations hold. */
  readonly notes: readonly string[];
}

/**
 * @param build Called again after each damaged object, so it must clean up when it fails.
 * @throws KvError as `planRestore`; CORRUPT if no sound objects lead to `moment`; any error from `build`
 */
export async function readArchivedPast<T>(
  { target, key, ports }: OpenedArchive,
  moment: RestorePoint,
  build: (past: ArchivedPast) => Promise<T>,
): Promise<ArchivedPastResult<T>> {
  const reader = new ArchiveReader(target, key);
  const archive = await readArchive(target);
  const { generations } = archive.coverage;
  const checkTime = async (generation?: string): Promise<void> => {
    if (moment.timeMs !== undefined)
      await assertReliableTime(target, archive.coverage, moment.timeMs, generation);
  };
  // Checked before planning too, because a wrong clock explains why a time is not covered.
  await checkTime();
  let plan = planRestore(archive.coverage, moment);
  const { generation, notes } = plan;
  await checkTime(generation);
  const parent = generations.find(({ name }) => name === generation)!;
  const knownRevision = generations.reduce((highest, { end }) => Math.max(highest, end.revision), 0);
  /** The problem of each unusable object. */
  const skipped = new Map<string, string>();
  for (;;) {
    const unmark = await markReading(target, plan.snapshot, ports);
    let isInLog = false;
    async function* entries(of: RestorePlan): AsyncGenerator<readonly Entry[], void, undefined> {
      isInLog = true;
      yield* reader.entries(of);
    }
    try {
      const { sizeBytes } = await reader.parts(plan.snapshot);
      const snapshot = { sizeBytes, chunks: reader.snapshot(plan.snapshot) };
      const result = await build({ snapshot, entries: entries(plan), moment, knownRevision, parent });
      const skips = [...skipped.values()].map((problem) => `skipped an unusable object: ${problem}`);
      return { result, generation, notes: [...skips, ...notes] };
    } catch (error) {
      if (!isDamage(error)) throw error;
      const name = isInLog ? damagedName(error) : snapshotName(plan.snapshot);
      if (name === undefined || skipped.has(name)) throw error;
      skipped.set(name, error.message);
    } finally {
      await unmark();
    }
    try {
      const unusable = new Set(skipped.keys());
      plan = planRestore(coverageOf(archive.objects, { ...archive, unusable }), { ...moment, generation });
    } catch (cause) {
      if (!(cause instanceof KvError)) throw cause;
      throw new KvError('CORRUPT', [...skipped.values(), cause.message].join('; '), {
        cause,
        details: { reason: 'damagedObject' },
      });
    }
  }
}
