/**
 * `kvorum backup status`, `list`, `verify` and `prune`. They access the archive directly and need no running
 * node.
 */

import { ArchiveReader, readArchive } from '../../backup/archive/archive_reader.ts';
import { type ArchivePoint, pointOf, type RestorableRange } from '../../backup/archive/coverage.ts';
import { healthOf } from '../../backup/archive_health.ts';
import { pruneArchive } from '../../backup/archiver/prune_archive.ts';
import { verifyArchive } from '../../backup/verify_archive.ts';
import { formatDuration, parseDurationMs, parseRetentionMs } from '../../foundation/durations.ts';
import { KvError } from '../../foundation/errors.ts';
import { oneLine } from '../../foundation/observability/text_lines.ts';
import { EXIT_FAILED, note, print, printJson, table } from '../terminal/output.ts';
import { openArchive, type TargetFlags } from './target_flags.ts';

export interface StatusFlags extends TargetFlags {
  readonly maxLag: string;
}
export interface VerifyFlags extends TargetFlags {
  readonly newest?: boolean;
}
export interface PruneFlags extends TargetFlags {
  readonly keep: string;
  readonly dryRun?: boolean;
}

const timeText = (timeMs: number): string => (timeMs === 0 ? '-' : new Date(timeMs).toISOString());
const pointJson = ({ timeMs, revision, index }: ArchivePoint) => ({
  time: timeText(timeMs),
  revision,
  index,
});
const pointText = ({ timeMs, revision }: ArchivePoint): string =>
  `${timeText(timeMs)} (revision ${revision})`;
const startOf = ({ snapshots, fromMs }: RestorableRange): ArchivePoint => ({
  ...pointOf(snapshots[0]!),
  timeMs: fromMs,
});

export async function showStatus(flags: StatusFlags, isJson: boolean): Promise<void> {
  const maxLagMs = parseDurationMs('--max-lag', flags.maxLag);
  const { target, ports } = await openArchive(flags);
  const { coverage, status, objects } = await readArchive(target);
  const nowMs = ports.clock.wallMs();
  const { problems } = healthOf(coverage, status, { nowMs, maxLagMs });
  const { stretches, gaps, damaged } = coverage;
  const ranges = stretches.map((range) => ({
    generation: range.generation,
    from: startOf(range),
    to: { ...range.to, timeMs: range.untilMs },
  }));
  let last = { name: '', modifiedMs: 0 };
  for (const object of objects) if (object.modifiedMs > last.modifiedMs) last = object;
  if (problems.length > 0) process.exitCode = EXIT_FAILED;
  if (isJson) {
    printJson({
      ...{ place: target.displayName, ok: problems.length === 0, problems },
      ranges: ranges.map(({ generation, from, to }) => ({
        ...{ generation: generation.name, cluster: generation.clusterId },
        ...{ from: pointJson(from), to: pointJson(to) },
      })),
      gaps: gaps.map(({ generation, after, before }) => ({
        ...{ generation: generation.name, after: pointJson(after), before: pointJson(before) },
      })),
      damaged,
      lastObject: last.name === '' ? null : { name: last.name, time: timeText(last.modifiedMs) },
      archiver: status ?? null,
    });
    return;
  }
  print(`backup        ${target.displayName}`);
  for (const [at, { generation, from, to }] of ranges.entries()) {
    if (coverage.generations.length > 1 && generation.name !== ranges[at - 1]?.generation.name)
      print(`generation    ${generation.number}, cluster ${generation.clusterId}`);
    print(`can go back   from ${pointText(from)}\n              to   ${pointText(to)}`);
  }
  for (const { after, before } of gaps)
    print(`gap           after ${pointText(after)}\n              until ${pointText(before)}`);
  if (last.name !== '')
    print(`last object   ${timeText(last.modifiedMs)} (${agoText(nowMs - last.modifiedMs)})`);
  for (const name of damaged) print(`damaged       ${oneLine(name)}`);
  if (status?.damage !== undefined)
    print(`last damage   ${oneLine(status.damage.problem)} (${agoText(nowMs - status.damage.atMs)})`);
  if (status !== undefined && status.isDamaged !== true)
    print(
      `archiver      ${status.released ? 'none; the last was ' : ''}${oneLine(status.holder)}, heard ${agoText(nowMs - status.renewedMs)}`,
    );
  for (const problem of problems) print(`problem       ${oneLine(problem)}`);
}

const agoText = (ms: number): string =>
  `${formatDuration(Math.max(0, Math.round(ms / 1_000)) * 1_000)} ago`.replace('0 ms ago', 'just now');

export async function listBackup(flags: TargetFlags, isJson: boolean): Promise<void> {
  const { target, key } = await openArchive(flags);
  const { stretches } = await new ArchiveReader(target, key).coverage();
  const rows = stretches.flatMap((range) =>
    range.snapshots.map((snapshot, at) => {
      const next = range.snapshots[at + 1];
      const to = next === undefined ? range.to : pointOf(next);
      const segments = range.segments.filter(
        ({ first, last }) => last > snapshot.index && first <= (next?.index ?? Number.POSITIVE_INFINITY),
      );
      return {
        generation: range.generation,
        snapshot: { ...pointOf(snapshot), timeMs: Math.max(snapshot.timeMs, range.fromMs) },
        to,
        segments: segments.length,
      };
    }),
  );
  if (isJson) {
    for (const { generation, snapshot, to, segments } of rows)
      printJson({
        ...{ generation: generation.name, cluster: generation.clusterId },
        ...{ snapshot: pointJson(snapshot), logTo: pointJson(to), logObjects: segments },
      });
    return;
  }
  if (rows.length === 0) return note('no snapshots');
  const heading = ['generation', 'snapshot', 'revision', 'log up to', 'revision', 'log objects'];
  const cells = rows.map(({ generation, snapshot, to, segments }) => [
    String(generation.number),
    ...[snapshot, to].flatMap(({ timeMs, revision }) => [timeText(timeMs), String(revision)]),
    String(segments),
  ]);
  print(table([heading, ...cells]));
}

export async function verifyBackup(flags: VerifyFlags, isJson: boolean): Promise<void> {
  const { target, key } = await openArchive(flags);
  let objects = 0;
  let problems = 0;
  for await (const { name, count, problem } of verifyArchive(
    new ArchiveReader(target, key, key !== undefined),
    flags.newest === true,
  )) {
    objects++;
    if (problem !== undefined) problems++;
    if (isJson) printJson({ object: name, count, problem: problem ?? null });
    else if (problem !== undefined) print(`NOT SOUND: ${oneLine(problem)}`);
  }
  if (objects === 0)
    throw new KvError('NOT_FOUND', `${target.displayName} has no snapshot: there is nothing to verify`);
  if (problems > 0) process.exitCode = EXIT_FAILED;
  if (!isJson)
    print(problems === 0 ? `sound: ${objects} objects` : `${problems} of ${objects} objects are not sound`);
}

export async function pruneBackup(flags: PruneFlags, isJson: boolean): Promise<void> {
  const keepMs = parseRetentionMs('--keep', flags.keep);
  const { target, ports } = await openArchive(flags);
  const dryRun = flags.dryRun === true;
  const names = await pruneArchive(target, { keepMs, nowMs: ports.clock.wallMs(), dryRun });
  if (isJson) return printJson({ removed: names, dryRun });
  for (const name of names) print(name);
  note(`${names.length} objects ${dryRun ? 'would go' : 'removed'}`);
}
