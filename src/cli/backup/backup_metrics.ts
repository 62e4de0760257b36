/** Serves a running archiver's progress at `GET /metrics`. With `?ready`, the status is a readiness probe. */

import { createServer } from 'node:http';
import type { Archiver } from '../../backup/archiver/archiver.ts';
import { KvError, listenFailed } from '../../foundation/errors.ts';
import { isAddress } from '../../foundation/settings/config_schema.ts';
import { listenIfFree } from '../../foundation/streams/free_port.ts';

type Row = readonly [name: string, help: string, value: number];
type ArchiverView = Pick<Archiver, 'state' | 'progress' | 'problem' | 'damageCount'>;

export function backupMetrics(
  { state, progress, problem, damageCount }: ArchiverView,
  nowMs: number,
): string {
  const rows: Row[] = [
    [
      'kvorum_backup_active',
      '1 if this archiver is active, 0 if it is on standby.',
      state === 'archiving' ? 1 : 0,
    ],
    [
      'kvorum_backup_failing',
      '1 if the archiver is failing; see its log for the cause.',
      problem === '' ? 0 : 1,
    ],
    [
      'kvorum_backup_damage_total',
      'Number of times an archive object was found missing or corrupt.',
      damageCount,
    ],
  ];
  if (progress !== undefined) {
    const { index, clusterIndex, waitingBytes, confirmedMs, gaps = 0 } = progress;
    const lagSeconds = confirmedMs === 0 ? Number.NaN : Math.max(0, nowMs - confirmedMs) / 1_000;
    rows.push(
      ['kvorum_backup_lag_seconds', 'Backup lag: all writes older than this are archived.', lagSeconds],
      ['kvorum_backup_lag_entries', 'Log entries that are not archived yet.', clusterIndex - index],
      ['kvorum_backup_waiting_bytes', 'Bytes of fetched log waiting to be archived.', waitingBytes],
      ['kvorum_backup_gaps', "Number of gaps in the archive's restorable time range.", gaps],
    );
  }
  return rows
    .map(
      ([name, help, value]) =>
        `# HELP ${name} ${help}\n# TYPE ${name} ${name.endsWith('_total') ? 'counter' : 'gauge'}\n${name} ${value}\n`,
    )
    .join('');
}

/** @throws KvError INVALID_ARGUMENT, or UNAVAILABLE if the address is in use */
export async function serveBackupMetrics(
  address: string,
  archiver: ArchiverView,
): Promise<{ readonly port: number; close(): void }> {
  const hostPort = address.trim();
  if (!isAddress(hostPort))
    throw new KvError(
      'INVALID_ARGUMENT',
      `--metrics-listen is ${JSON.stringify(address)}, allowed: HOST:PORT`,
    );
  const at = hostPort.lastIndexOf(':');
  const server = createServer((request, response) => {
    const isMetrics = request.method === 'GET' && request.url?.split('?')[0] === '/metrics';
    const isReady =
      archiver.problem === '' && (archiver.progress !== undefined || archiver.state === 'standby');
    const status = request.url === '/metrics?ready' && !isReady ? 503 : 200;
    response.writeHead(isMetrics ? status : 404, {
      'content-type': 'text/plain; version=0.0.4; charset=utf-8',
    });
    response.end(isMetrics ? backupMetrics(archiver, Date.now()) : 'GET /metrics\n');
  });
  await new Promise<void>((resolve, reject) => {
    server.once('error', (cause) => reject(listenFailed(hostPort, cause)));
    listenIfFree(
      server,
      Number(hostPort.slice(at + 1)),
      hostPort.slice(0, at).replace(/^\[|\]$/g, ''),
      resolve,
    );
  });
  const bound = server.address();
  return {
    port: typeof bound === 'object' && bound !== null ? bound.port : 0,
    close: () => {
      server.close();
      server.closeAllConnections();
    },
  };
}
