/**
 * Renders docs/overview.svg: the overview dashboard of three nodes after several minutes of load.
 *
 *     node build/test/monitoring/draw_overview.js [MINUTES]
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { DashboardFile } from '../../deploy/grafana/picture/dashboard_file.ts';
import { renderDashboard } from '../../deploy/grafana/picture/query_dashboard.ts';
import { requireBinaries } from '../binaries.ts';
import { ROOT } from '../docs/blocks.ts';
import { GRAFANA_FOLDER } from './deploy_files.ts';
import { MonitoredCluster } from './monitored_cluster.ts';

const minutes = Number(process.argv[2] ?? 10);
const binaries = requireBinaries(['prometheus']);
if (binaries === undefined) process.exit(1);
const cluster = await MonitoredCluster.start();
const { client } = await cluster.startPrometheus(binaries.prometheus, 'groups: []');
await cluster.startLoad();
await sleep(minutes * 60_000);
const file = JSON.parse(readFileSync(join(GRAFANA_FOLDER, 'overview.json'), 'utf8')) as DashboardFile;
const picture = await renderDashboard(file, {
  prometheus: client,
  job: 'kvorum-etcd',
  minutes,
  nowMs: Date.now(),
});
writeFileSync(join(ROOT, 'docs', 'overview.svg'), picture);
await cluster.stop();
process.exit(0);
