/**
 * Checks that the Grafana and Prometheus files match the generator's output, are portable, and use only
 * existing metrics. Each alert must have a remedy and a link into the manual.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { parse } from 'yaml';
import { dashboardFiles } from '../../../deploy/grafana/source/all_dashboards.ts';
import { backupMetrics } from '../../../src/cli/backup/backup_metrics.ts';
import { test } from '../../support/suite.ts';
import { textOf } from '../docs/blocks.ts';
import { isBroken } from '../docs/links.ts';
import { GRAFANA_FOLDER, PROMETHEUS_FOLDER } from './deploy_files.ts';

interface Panel {
  readonly id: number;
  readonly title: string;
  readonly type: string;
  readonly description?: string;
  readonly gridPos: { readonly x: number; readonly y: number; readonly w: number; readonly h: number };
  readonly targets?: readonly { readonly expr: string }[];
}
interface DashboardFile {
  readonly id: null;
  readonly panels: readonly Panel[];
}
interface Rule {
  readonly alert?: string;
  readonly record?: string;
  readonly expr: string;
  readonly labels: { readonly severity: string };
  readonly annotations: Readonly<Record<string, string>>;
}

/** The metrics that `kvorum backup start` exposes. */
const ARCHIVER_METRICS = backupMetrics(
  {
    state: 'archiving',
    problem: '',
    damageCount: 0,
    progress: {
      generation: '',
      revision: 1,
      index: 1,
      clusterIndex: 1,
      waitingBytes: 0,
      confirmedMs: 0,
      problem: '',
    },
  },
  0,
);

const files = dashboardFiles();
const dashboards = [...files].map(([name, text]) => ({ name, file: JSON.parse(text) as DashboardFile }));
const { groups } = parse(readFileSync(join(PROMETHEUS_FOLDER, 'rules.yaml'), 'utf8')) as {
  groups: { rules: Rule[] }[];
};
const rules = groups.flatMap((group) => group.rules);
const alerts = rules.filter(({ alert }) => alert !== undefined);

test('the monitoring files match the output of `npm run dashboards`', () => {
  const present = readdirSync(GRAFANA_FOLDER).filter((name) => name.endsWith('.json'));
  assert.equal(present.sort(), [...files.keys()].sort());
  for (const [name, text] of files)
    assert.ok(readFileSync(join(GRAFANA_FOLDER, name), 'utf8') === text, `${name} is outdated`);
});

test('Grafana dashboards use variables for the data source, cluster and nodes', () => {
  for (const { name, file } of dashboards) {
    assert.is(file.id, null, name);
    const sources = [...files.get(name)!.matchAll(/"uid": "([^"]*)"/g)].map((match) => match[1]);
    assert.equal(new Set(sources), new Set(['$datasource', `kvorum-${name.replace('.json', '')}`]));
    for (const { expr } of file.panels.flatMap(({ targets = [] }) => targets)) {
      const selectors = [...expr.matchAll(/\{([^}]*)\}/g)].map((match) => match[1]!);
      assert.ok(selectors.length > 0, expr);
      for (const selector of selectors) assert.match(selector, 'cluster=~"$cluster", job=~"$job"');
    }
  }
});

test('Grafana panels have unique IDs and descriptions, and do not overlap', () => {
  for (const { name, file } of dashboards) {
    const taken = new Set<string>();
    assert.is(new Set(file.panels.map(({ id }) => id)).size, file.panels.length, name);
    for (const { title, type, description, gridPos } of file.panels) {
      const { x, y, w, h } = gridPos;
      assert.ok(type === 'row' || description !== undefined, `${name}: ${title} has no description`);
      assert.ok(w > 0 && x + w <= 24, `${name}: ${title} leaves the page`);
      for (let column = x; column < x + w; column++)
        for (let line = y; line < y + h; line++) {
          assert.not.ok(taken.has(`${column} ${line}`), `${name}: ${title} lies on another panel`);
          taken.add(`${column} ${line}`);
        }
    }
  }
});

test('dashboards and alert rules use only documented metrics', () => {
  const known = new Set(
    [...textOf('docs/reference/metrics.md').matchAll(/^\| `(\w+)`/gm)].map((match) => match[1]!),
  );
  assert.ok(known.size > 100);
  const queries = [
    ...dashboards.flatMap(({ file }) => file.panels.flatMap(({ targets = [] }) => targets)),
    ...rules,
  ];
  const names = queries.flatMap(({ expr }) => expr.match(/(?<![\w:])(?:kvorum|process)_\w+(?!:)\b/g) ?? []);
  const unknown = names
    .filter((name) => !known.has(name) && !known.has(name.replace(/_(?:bucket|sum|count)$/, '')))
    .filter((name) => !ARCHIVER_METRICS.includes(`\n${name} `));
  assert.equal(unknown, []);
});

test('every alert has a description, a remedy and a link into the manual', () => {
  for (const { alert, annotations } of alerts) {
    assert.equal(Object.keys(annotations), ['summary', 'description', 'remedy', 'runbook_url'], alert);
    const link = annotations['runbook_url']!;
    assert.match(link, /^docs\/operations\/\w+\.md(#[\w-]+)?$/, alert);
    assert.not.ok(isBroken(link), `${alert}: ${link}`);
  }
});

test('the manual lists the critical alerts, and all others are warnings', () => {
  const line = /^A `critical` alert .*/m.exec(textOf('docs/operations/monitoring.md'))![0];
  assert.equal(
    alerts.filter(({ labels }) => labels.severity === 'critical').map(({ alert }) => alert),
    line.match(/Kvorum\w+/g),
  );
  for (const { alert, labels } of alerts) assert.match(labels.severity, /^(critical|warning)$/, alert);
});

test.run();
