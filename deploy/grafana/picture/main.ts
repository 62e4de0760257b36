/**
 * Renders a dashboard from Prometheus data, without Grafana:
 *
 *     node build/deploy/grafana/picture/main.js --dashboard deploy/grafana/overview.json \
 *       --prometheus http://localhost:9090 --job kvorum --minutes 60 > overview.svg
 */
import { readFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import type { DashboardFile } from './dashboard_file.ts';
import { PrometheusClient } from './prometheus_client.ts';
import { renderDashboard } from './query_dashboard.ts';

const { values } = parseArgs({
  options: {
    dashboard: { type: 'string', default: 'deploy/grafana/overview.json' },
    prometheus: { type: 'string', default: 'http://localhost:9090' },
    job: { type: 'string', default: 'kvorum' },
    minutes: { type: 'string', default: '60' },
  },
});
const file = JSON.parse(readFileSync(values.dashboard, 'utf8')) as DashboardFile;
const prometheus = new PrometheusClient(values.prometheus);
const minutes = Number(values.minutes);
if (!(minutes > 0)) throw new Error(`--minutes is ${values.minutes}, allowed: a number above 0`);
process.stdout.write(
  await renderDashboard(file, { prometheus, job: values.job, minutes, nowMs: Date.now() }),
);
