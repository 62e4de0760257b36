/**
 * `kvorum backup`: continuous backups of a running cluster (docs/operations/backup_and_restore.md). `start`
 * archives until it is stopped. The other commands access the archive directly and need no running node.
 */

import { hostname } from 'node:os';
import type { Command } from 'commander';
import { ArchiveReader, readArchive } from '../../backup/archive/archive_reader.ts';
import { type ArchivePoint, pointOf, type RestorableRange } from '../../backup/archive/coverage.ts';
import { healthOf, verifyArchive } from '../../backup/archive_health.ts';
import type { HeldLock } from '../../backup/archiver/archiver.ts';
import { pruneArchive } from '../../backup/archiver/retention.ts';
import { ClusterClient } from '../../client/cluster/cluster_client.ts';
import { KvError } from '../../foundation/errors.ts';
import { oneLine } from '../../foundation/observability/text_lines.ts';
import { parseSizeBytes } from '../../foundation/settings/amounts.ts';
import { formatDuration, parseDurationMs } from '../../foundation/wording/durations.ts';
import { connectBy, type GlobalOptions, resolveCredentials, routeOf } from '../endpoints.ts';
import { EXIT_FAILED, note, print, printJson, table } from '../terminal/output.ts';
import { onServiceSignals } from '../terminal/signals.ts';
import { openArchive, type TargetFlags, withTargetFlags } from './target_flags.ts';

export function addBackupCommands(program: Command): void {
  const backup = program
    .command('backup')
    .description('back up a running cluster continuously for point-in-time restore');
  const isJson = (): boolean => program.opts<GlobalOptions>().json === true;

  withTargetFlags(
    backup
      .command('start')
      .description('run an archiver until stopped; if several run, one is active and the others stand by'),
  )
    .option('--every <time>', 'interval between snapshots', '6h')
    .option('--keep <time>', 'retention period; "forever" deletes nothing', '7d')
    .option('--log-every <time>', 'maximum delay before new log entries are archived', '5s')
    .option('--takeover-after <time>', 'archiver lease TTL, after which a standby archiver takes over', '60s')
    .option('--reread <size>', 'amount of the archive to re-read each day to detect corruption', '45GiB')
    .option('--compress', 'compress with gzip')
    .option('--metrics-listen <host:port>', 'address on which to serve Prometheus /metrics')
    .addHelpText(
      'after',
      `
With authentication enabled, the user (--user) needs the backup action.
On SIGTERM the archiver writes what it has fetched.
It exits with 1 if the destination fails, or if the newest writes have no snapshot yet.
With --data, start it after the application, or it stays the directory's owner.

Credentials for object stores come from the first source that is configured:
  AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN
  the profile (AWS_PROFILE) in ~/.aws: access keys, credential_process, or role_arn with
    source_profile, web_identity_token_file or credential_source = EcsContainer
  AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN
  AWS_CONTAINER_CREDENTIALS_FULL_URI or AWS_CONTAINER_CREDENTIALS_RELATIVE_URI
Other settings: AWS_REGION (default us-east-1), AWS_ENDPOINT_URL_S3, AWS_CA_BUNDLE, and the profile's
  endpoint_url, ca_bundle, addressing_style, use_fips_endpoint,
  use_dualstack_endpoint and use_accelerate_endpoint.

Examples:
  kvorum backup start --to /mnt/backup/kvorum
  kvorum backup start --data ./data --to /mnt/backup/kvorum
  kvorum backup start --to s3://bucket/kvorum --keep 30d --compress --encrypt-key-file backup.key`,
    )
    .action((flags: StartFlags) => startBackup(program.opts<GlobalOptions>(), flags));

  withTargetFlags(
    backup
      .command('status')
      .description('show the restorable time range and whether the backup is up to date'),
  )
    .option('--max-lag <time>', 'maximum backup lag before the status is unhealthy', '2m')
    .addHelpText('after', '\nExit status: 0 healthy, 1 if the backup lags, has gaps or has no archiver.')
    .action((flags: StatusFlags) => showStatus(flags, isJson()));

  withTargetFlags(backup.command('list').description('list the snapshots and the log after each')).action(
    (flags: TargetFlags) => listBackup(flags, isJson()),
  );

  withTargetFlags(backup.command('verify').description('read and verify every object in the backup'))
    .option('--newest', 'verify only the newest snapshot and the log after it')
    .addHelpText(
      'after',
      '\nWith --encrypt-key-file, unencrypted objects are reported too, because anyone could have ' +
        'written them.\nExit status: 0 intact, 1 verification failed or the log has a gap.',
    )
    .action((flags: VerifyFlags) => verifyBackup(flags, isJson()));

  withTargetFlags(
    backup.command('prune').description('delete backup objects older than the retention period'),
  )
    .requiredOption('--keep <time>', 'retention period')
    .option('--dry-run', 'show what would be deleted without deleting it')
    .action((flags: PruneFlags) => pruneBackup(flags, isJson()));
}

interface StartFlags extends TargetFlags {
  readonly every: string;
  readonly keep: string;
  readonly logEvery: string;
  readonly takeoverAfter: string;
  readonly reread: string;
  readonly compress?: boolean;
  readonly metricsListen?: string;
}

const MIN_SNAPSHOT_INTERVAL_MS = 1_000;
const MIN_LEASE_TTL_MS = 1_000;

async function startBackup(globals: GlobalOptions, flags: StartFlags): Promise<void> {
  const snapshotEveryMs = parseDurationMs('--every', flags.every, MIN_SNAPSHOT_INTERVAL_MS);
  const keepMs = flags.keep.trim() === 'forever' ? undefined : parseDurationMs('--keep', flags.keep);
  const logEveryMs = parseDurationMs('--log-every', flags.logEvery);
  const leaseTtlMs = parseDurationMs('--takeover-after', flags.takeoverAfter, MIN_LEASE_TTL_MS);
  const rereadBytesPerDay = parseSizeBytes('--reread', flags.reread, 0);
  const credentials = await resolveCredentials(globals);
  const [{ Archiver, archiveIdOf, lockNameOf }, { ClusterLogSource }, { pinoLogger }] = await Promise.all([
    import('../../backup/archiver/archiver.ts'),
    import('../../backup/archiver/log_source.ts'),
    import('../../foundation/observability/pino_logger.ts'),
  ]);
  const { target, key, ports } = await openArchive(flags, true);
  // An archiver runs for good, so it would keep a directory from the application that restarts.
  const route = await routeOf(globals, { takesOver: false });
  const client = (): ClusterClient =>
    new ClusterClient({ ...route, ...credentials, ports, name: 'kvorum-backup' });
  const source = new ClusterLogSource(client, archiveIdOf(target));
  const archiver = new Archiver({
    target,
    source,
    ports,
    snapshotEveryMs,
    keepMs,
    logEveryMs,
    leaseTtlMs,
    rereadBytesPerDay,
    logger: pinoLogger('info', { pid: process.pid }, { format: 'auto' }),
    seal: { compress: flags.compress === true, key, random: ports.random },
    id: Buffer.from(ports.random.bytes(8)).toString('hex'),
    holder: `${hostname()}:${process.pid}`,
    lock: async (signal): Promise<HeldLock> => {
      const store = await connectBy(route, credentials);
      try {
        const held = await store.lock(lockNameOf(target), { signal, ttlMs: leaseTtlMs });
        return { signal: held.signal, release: () => held.release().finally(() => store.close()) };
      } catch (error) {
        await store.close();
        throw error;
      }
    },
  });
  const stopping = new AbortController();
  onServiceSignals(() => {
    if (stopping.signal.aborted) process.exit(EXIT_FAILED);
    note('kvorum: archiving the remaining fetched entries; send a second signal to exit immediately');
    stopping.abort();
  });
  const metrics =
    flags.metricsListen === undefined
      ? undefined
      : await (await import('./backup_metrics.ts')).serveBackupMetrics(flags.metricsListen, archiver);
  try {
    await archiver.run(stopping.signal);
    // The archiver has logged what cannot be restored.
    if (archiver.lacksSnapshot) process.exitCode = EXIT_FAILED;
  } finally {
    metrics?.close();
    source.close();
    await route.close();
  }
}

interface StatusFlags extends TargetFlags {
  readonly maxLag: string;
}
export interface VerifyFlags extends TargetFlags {
  readonly newest?: boolean;
}
interface PruneFlags extends TargetFlags {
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

async function showStatus(flags: StatusFlags, isJson: boolean): Promise<void> {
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
      place: target.displayName,
      ok: problems.length === 0,
      problems,
      ranges: ranges.map(({ generation, from, to }) => ({
        generation: generation.name,
        cluster: generation.clusterId,
        from: pointJson(from),
        to: pointJson(to),
      })),
      gaps: gaps.map(({ generation, after, before }) => ({
        generation: generation.name,
        after: pointJson(after),
        before: pointJson(before),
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
    print(`restorable    from ${pointText(from)}\n              to   ${pointText(to)}`);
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

async function listBackup(flags: TargetFlags, isJson: boolean): Promise<void> {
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
        generation: generation.name,
        cluster: generation.clusterId,
        snapshot: pointJson(snapshot),
        logTo: pointJson(to),
        logObjects: segments,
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

async function verifyBackup(flags: VerifyFlags, isJson: boolean): Promise<void> {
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
    print(
      problems === 0 ? `sound: ${objects} objects` : `${problems} of ${objects} objects failed verification`,
    );
}

async function pruneBackup(flags: PruneFlags, isJson: boolean): Promise<void> {
  const keepMs = parseDurationMs('--keep', flags.keep);
  const { target, ports } = await openArchive(flags);
  const dryRun = flags.dryRun === true;
  const names = await pruneArchive(target, { keepMs, nowMs: ports.clock.wallMs(), dryRun });
  if (isJson) return printJson({ removed: names, dryRun });
  for (const name of names) print(name);
  note(`${names.length} objects ${dryRun ? 'would delete' : 'removed'}`);
}
