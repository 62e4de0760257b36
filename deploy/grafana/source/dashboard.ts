/**
 * The dashboard model and PromQL builders. grafana_json.ts converts the model to Grafana's format.
 *
 * Every query filters by the dashboard's variables: cluster, job and selected nodes.
 */

/**
 * Grafana unit ids. `s`: seconds, `Bps`: bytes per second, `ops`: events per second, `percentunit`: 1 is 100
 * %.
 */
export type Unit = 'short' | 'none' | 's' | 'bytes' | 'Bps' | 'ops' | 'percentunit' | 'dateTimeFromNow';

export interface Query {
  readonly expr: string;
  /** Legend template. `{{instance}}` expands to the value of that label. */
  readonly legend: string;
}

/** Values at or above `from` are shown in `color`. */
export interface Threshold {
  readonly from: number;
  readonly color: 'text' | 'green' | 'yellow' | 'red';
}

export interface Panel {
  readonly title: string;
  /** Help text that explains the panel to a first-time reader. */
  readonly description: string;
  readonly unit: Unit;
  readonly queries: readonly Query[];
  /** 'number' shows the latest value as a stat panel. 'lines' shows a time series. */
  readonly kind: 'number' | 'lines';
  /** Colours for a stat panel. The first threshold has no lower bound. Default: the text colour. */
  readonly thresholds?: readonly Threshold[];
  /** Maps specific values to display text. */
  readonly texts?: Readonly<Record<string, string>>;
  /** Fits the y-axis to the data instead of starting it at 0. Use it for small changes in a large value. */
  readonly scaleFromData?: boolean;
}

export interface Row {
  readonly title: string;
  readonly panels: readonly Panel[];
}

export interface Dashboard {
  /** Base name of the JSON file, and suffix of the Grafana uid. */
  readonly name: string;
  readonly title: string;
  readonly description: string;
  readonly rows: readonly Row[];
}

const CLUSTER = 'cluster=~"$cluster", job=~"$job"';

/** Builds a selector for the nodes selected on the dashboard. `labels` adds matchers such as `code!="OK"`. */
export function nodes(metric: string, labels = ''): string {
  return `${metric}{${CLUSTER}, instance=~"$instance"${labels === '' ? '' : `, ${labels}`}}`;
}

/** Builds a selector for all nodes of the cluster, ignoring the node selection. */
export function cluster(metric: string, labels = ''): string {
  return `${metric}{${CLUSTER}${labels === '' ? '' : `, ${labels}`}}`;
}

/** Builds a query for a counter's rate, summed by the labels in `by`. */
export function rate(counter: string, by: string, labels = ''): string {
  return `sum by (${by}) (rate(${nodes(counter, labels)}[$__rate_interval]))`;
}

/** Builds a query for a quantile (0 to 1) of a histogram. */
export function quantile(share: number, histogram: string, by: string, labels = ''): string {
  const labelNames = by === '' ? 'le' : `le, ${by}`;
  return `histogram_quantile(${share}, ${rate(`${histogram}_bucket`, labelNames, labels)})`;
}

/** Builds a query for the mean of a histogram. */
export function mean(histogram: string, by: string, labels = ''): string {
  return `${rate(`${histogram}_sum`, by, labels)} / ${rate(`${histogram}_count`, by, labels)}`;
}

export function timeSeriesPanel(
  title: string,
  unit: Unit,
  description: string,
  queries: readonly (readonly [legend: string, expr: string])[],
  overrides: Partial<Panel> = {},
): Panel {
  return {
    title,
    unit,
    description,
    kind: 'lines',
    queries: queries.map(([legend, expr]) => ({ legend, expr })),
    ...overrides,
  };
}

export function statPanel(
  title: string,
  unit: Unit,
  description: string,
  expr: string,
  overrides: Partial<Panel> = {},
): Panel {
  return { title, unit, description, kind: 'number', queries: [{ legend: title, expr }], ...overrides };
}

/** Thresholds for values that are 0 when healthy. */
export const RED_FROM_ONE: readonly Threshold[] = [
  { from: 0, color: 'green' },
  { from: 1, color: 'red' },
];
