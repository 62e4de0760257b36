/**
 * Tests the rendered dashboard SVG: it shows the dashboard's queries, is well-formed for any label text, and
 * formats numbers readably.
 */
import * as assert from 'uvu/assert';
import {
  type DashboardFile,
  formatLegend,
  substituteVariables,
} from '../../deploy/grafana/picture/dashboard_file.ts';
import type { Range, Series } from '../../deploy/grafana/picture/prometheus_client.ts';
import { renderDashboard } from '../../deploy/grafana/picture/query_dashboard.ts';
import { formatValue, scaleFor, ticks } from '../../deploy/grafana/picture/units.ts';
import { dashboardFiles } from '../../deploy/grafana/source/all_dashboards.ts';
import { assertWellFormed } from '../bench/well_formed.ts';
import { test } from '../suite.ts';

const formatted = (unit: string, value: number): string => formatValue(value, scaleFor(unit, value));

test('numbers have three digits and a unit that fits', () => {
  assert.equal(
    [0.0123, 0.000_002, 12, 0].map((value) => formatted('s', value)),
    ['12.3 ms', '2 µs', '12 s', '0'],
  );
  assert.equal(
    [512, 1.5 * 1024, 78 * 1024 ** 3].map((value) => formatted('bytes', value)),
    ['512 B', '1.5 KiB', '78 GiB'],
  );
  assert.equal(
    [formatted('ops', 1_234), formatted('Bps', 2e6), formatted('percentunit', 0.256)],
    ['1.23 K/s', '2 MB/s', '25.6 %'],
  );
  assert.equal(
    [formatted('short', 12_345), formatted('none', 3), formatted('none', -4)],
    ['12.3 K', '3', '-4'],
  );
});

test('the lines of a grid stand at round values and reach above the highest', () => {
  assert.equal(ticks('none', 3), [0, 1, 2, 3]);
  assert.equal(ticks('none', 0), [0, 0.25, 0.5, 0.75, 1]);
  assert.equal(
    ticks('bytes', 3.1 * 1024 ** 2).map((value) => value / 1024 ** 2),
    [0, 1, 2, 3, 4],
  );
  for (const highest of [1e-6, 0.017, 0.99, 1, 7, 123, 9_999, 1e9]) {
    const marks = ticks('short', highest);
    assert.ok(marks.length >= 3 && marks.length <= 6, `${highest}: ${marks}`);
    assert.ok(marks.at(-1)! >= highest * 0.999_999, `${highest}: ${marks}`);
  }
});

test('variables and labels are filled in', () => {
  const expr = 'rate(a{cluster=~"$cluster", job=~"$job", instance=~"$instance"}[$__rate_interval])';
  assert.is(substituteVariables(expr, 'kv', '10s'), 'rate(a{cluster=~".*", job=~"kv", instance=~".*"}[10s])');
  assert.is(formatLegend('{{ instance }} to {{peer}}{{gone}}', { instance: 'a', peer: '2' }), 'a to 2');
});

/** Returns the same series for every query and records the queries. */
class FakePrometheus {
  readonly queries: string[] = [];
  readonly #values: readonly (readonly number[])[];
  constructor(...values: readonly (readonly number[])[]) {
    this.#values = values;
  }
  async queryRange(expr: string, { startSeconds, stepSeconds }: Range): Promise<Series[]> {
    this.queries.push(expr);
    return this.#values.map((values, line) => ({
      labels: { instance: `<node> & "${line}"` },
      points: values.map((value, at) => [startSeconds + at * stepSeconds, value] as const),
    }));
  }
}

const overview = JSON.parse(dashboardFiles().get('overview.json')!) as DashboardFile;
const options = { job: 'kvorum', minutes: 2, nowMs: 1_000_000 };

test('every query of the dashboard is asked, and drawn as a number or as lines', async () => {
  const prometheus = new FakePrometheus([1, Number.NaN, 3, 2], [0, 1, 1, 1]);
  const svg = await renderDashboard(overview, { prometheus, ...options });
  assertWellFormed(svg);
  const queries = overview.panels.flatMap(({ targets = [] }) => targets);
  assert.is(prometheus.queries.length, queries.length);
  assert.not.match(prometheus.queries.join(), '$');
  for (const { title } of overview.panels) assert.match(svg, `>${title}<`);
  assert.match(svg, '&lt;node&gt; &amp; &quot;1&quot;');
  const numbers = overview.panels.filter(({ type }) => type === 'stat').length;
  assert.is(svg.match(/class="number /g)?.length, numbers);
  const curves = overview.panels
    .filter(({ type }) => type === 'timeseries')
    .flatMap((panel) => panel.targets!);
  assert.is(svg.match(/class="curve"/g)?.length, 2 * curves.length);
  // A non-numeric value leaves a gap in the line.
  assert.match(svg, /d="M[\d. ]+M[\d. ]+"/);
});

test('colours tell good from bad, and texts replace numbers', async () => {
  const leaderless = await renderDashboard(overview, { prometheus: new FakePrometheus([0]), ...options });
  assert.match(leaderless, /class="number red"[^>]*>none</);
  const alarms = await renderDashboard(overview, { prometheus: new FakePrometheus([2]), ...options });
  assert.match(alarms, 'class="number red"');
  assert.match(alarms, 'class="number green"');
});

test('without data the panels say so', async () => {
  const svg = await renderDashboard(overview, { prometheus: new FakePrometheus(), ...options });
  assertWellFormed(svg);
  assert.match(svg, '>no data<');
});

test.run();
