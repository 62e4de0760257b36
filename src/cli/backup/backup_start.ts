/** `kvorum backup start`: archives a cluster until it is stopped. */
import { createHash } from 'node:crypto';
import { hostname } from 'node:os';
import type { Archiver, HeldLock } from '../../backup/archiver/archiver.ts';
import type { ClusterClient } from '../../client/cluster/cluster_client.ts';
import { connect, resolveTransport } from '../../connect.ts';
import { parseDurationMs, parseRetentionMs } from '../../foundation/durations.ts';
import { parseSizeBytes } from '../config/amounts.ts';
import { endpointsOf, type GlobalOptions, resolveCredentials, tlsOf } from '../endpoints.ts';
import { EXIT_FAILED, note } from '../terminal/output.ts';
import { onServiceSignals } from '../terminal/signals.ts';
import { openArchive, type TargetFlags } from './target_flags.ts';

export interface StartFlags extends TargetFlags {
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
/** The prefix of the cluster lock that archivers use if the target lacks conditional writes. */
const LOCK_PREFIX = 'kvorum/backup/';

export async function startBackup(globals: GlobalOptions, flags: StartFlags): Promise<void> {
  const snapshotEveryMs = parseDurationMs('--every', flags.every, MIN_SNAPSHOT_INTERVAL_MS);
  const keepMs = flags.keep.trim() === 'forever' ? undefined : parseRetentionMs('--keep', flags.keep);
  const logEveryMs = parseDurationMs('--log-every', flags.logEvery);
  const leaseTtlMs = parseDurationMs('--takeover-after', flags.takeoverAfter, MIN_LEASE_TTL_MS);
  const rereadBytesPerDay = parseSizeBytes('--reread', flags.reread, 0);
  const credentials = await resolveCredentials(globals);
  const tls = tlsOf(globals);
  const transport = await resolveTransport({ endpoints: endpointsOf(globals), tls });
  const [{ Archiver: Made }, { ClusterLogSource }, { ClusterClient: Client }, { pinoLogger }] =
    await Promise.all([
      import('../../backup/archiver/archiver.ts'),
      import('../../backup/archiver/cluster_log_source.ts'),
      import('../../client/cluster/cluster_client.ts'),
      import('../../foundation/observability/pino_logger.ts'),
    ]);
  const { target, key, ports } = await openArchive(flags, true);
  const targetId = createHash('sha256').update(target.displayName).digest('hex').slice(0, 16);
  const client = (): ClusterClient =>
    new Client({ ...transport, ...credentials, ports, name: 'kvorum-backup' });
  const source = new ClusterLogSource(client, targetId);
  const archiver: Archiver = new Made({
    ...{ target, source, ports, snapshotEveryMs, keepMs, logEveryMs, leaseTtlMs, rereadBytesPerDay },
    logger: pinoLogger('info', { pid: process.pid }, { format: 'auto' }),
    seal: { compress: flags.compress === true, key, random: ports.random },
    id: Buffer.from(ports.random.bytes(8)).toString('hex'),
    holder: `${hostname()}:${process.pid}`,
    lock: async (signal): Promise<HeldLock> => {
      const store = await connect({ endpoints: endpointsOf(globals), tls, ...credentials });
      try {
        const held = await store.lock(`${LOCK_PREFIX}${targetId}`, { signal, ttlMs: leaseTtlMs });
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
    note('kvorum: archiving what was fetched; a second signal ends at once');
    stopping.abort();
  });
  const metrics = await serveMetrics(flags, archiver);
  try {
    await archiver.run(stopping.signal);
  } finally {
    metrics?.close();
    source.close();
  }
}

async function serveMetrics(
  { metricsListen }: StartFlags,
  archiver: Archiver,
): Promise<{ close(): void } | undefined> {
  if (metricsListen === undefined) return undefined;
  const { serveBackupMetrics } = await import('./backup_metrics.ts');
  return serveBackupMetrics(metricsListen, archiver);
}
