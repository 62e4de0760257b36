/** `kvorum backup start`: archives a cluster until it is stopped. */
import { createHash } from 'node:crypto';
import { hostname } from 'node:os';
import type { Archiver, HeldLock } from '../../backup/archiver/archiver.ts';
import type { ClusterClient } from '../../client/cluster/cluster_client.ts';
import { connect, wayTo } from '../../connect.ts';
import { millisecondsOf } from '../../foundation/durations.ts';
import { endpointsOf, type GlobalOptions, tlsOf, userOf } from '../endpoints.ts';
import { EXIT_FAILED, note } from '../terminal/output.ts';
import { onSignals } from '../terminal/signals.ts';
import { openArchive, type TargetFlags } from './target_flags.ts';

export interface StartFlags extends TargetFlags {
  readonly every: string;
  readonly keep: string;
  readonly logEvery: string;
  readonly takeoverAfter: string;
  readonly compress?: boolean;
  readonly metricsListen?: string;
}

const LEAST_SNAPSHOT_MS = 1_000;
const LEAST_LEASE_MS = 1_000;
/** The prefix of the cluster lock that archivers use if the target lacks conditional writes. */
const LOCK = 'kvorum/backup/';

export async function startBackup(globals: GlobalOptions, flags: StartFlags): Promise<void> {
  const snapshotEveryMs = millisecondsOf('--every', flags.every, LEAST_SNAPSHOT_MS);
  const keepMs = flags.keep.trim() === 'forever' ? undefined : millisecondsOf('--keep', flags.keep);
  const logEveryMs = millisecondsOf('--log-every', flags.logEvery);
  const leaseTtlMs = millisecondsOf('--takeover-after', flags.takeoverAfter, LEAST_LEASE_MS);
  const who = await userOf(globals);
  const tls = tlsOf(globals);
  const way = await wayTo({ endpoints: endpointsOf(globals), tls });
  const [{ Archiver: Made }, { ClusterLogSource }, { ClusterClient: Client }, { pinoLogger }] =
    await Promise.all([
      import('../../backup/archiver/archiver.ts'),
      import('../../backup/archiver/cluster_log_source.ts'),
      import('../../client/cluster/cluster_client.ts'),
      import('../../observability/pino_logger.ts'),
    ]);
  const { target, key, ports } = await openArchive(flags, true);
  const place = createHash('sha256').update(target.shownName).digest('hex').slice(0, 16);
  const client = (): ClusterClient => new Client({ ...way, ...who, ports, name: 'kvorum-backup' });
  const source = new ClusterLogSource(client, place);
  const archiver: Archiver = new Made({
    ...{ target, source, ports, snapshotEveryMs, keepMs, logEveryMs, leaseTtlMs },
    logger: pinoLogger('info', { pid: process.pid }),
    seal: { compress: flags.compress === true, key, random: ports.random },
    id: Buffer.from(ports.random.bytes(8)).toString('hex'),
    holder: `${hostname()}:${process.pid}`,
    lock: async (signal): Promise<HeldLock> => {
      const store = await connect({ endpoints: endpointsOf(globals), tls, ...who });
      try {
        const held = await store.lock(`${LOCK}${place}`, { signal, ttlMs: leaseTtlMs });
        return { signal: held.signal, release: () => held.release().finally(() => store.close()) };
      } catch (error) {
        await store.close();
        throw error;
      }
    },
  });
  const stopping = new AbortController();
  const ignore = onSignals(() => {
    if (stopping.signal.aborted) process.exit(EXIT_FAILED);
    note('kvorum: archiving what was fetched; a second signal ends at once');
    stopping.abort();
  });
  const metrics = await serveMetrics(flags, archiver);
  try {
    await archiver.run(stopping.signal);
  } finally {
    ignore();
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
