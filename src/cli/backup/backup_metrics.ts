/** Serves a running archiver's progress at `GET /metrics`. With `?ready`, the status is a readiness probe. */

import { createServer } from 'node:http';
import { type ArchiverView, addArchiverMetrics } from '../../backup/archiver/archiver_metrics.ts';
import { KvError, listenFailed } from '../../foundation/errors.ts';
import { MetricsRegistry, prometheusText } from '../../foundation/observability/metrics/registry.ts';
import { isAddress } from '../../foundation/settings/config_schema.ts';
import { listenIfFree } from '../../foundation/streams/free_port.ts';

export function backupMetrics(archiver: ArchiverView, nowMs: number): string {
  const registry = new MetricsRegistry();
  addArchiverMetrics(
    registry,
    () => archiver,
    () => nowMs,
  );
  return prometheusText(registry.collect());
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
