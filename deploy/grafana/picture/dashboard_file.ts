/** The subset of Grafana's dashboard JSON that the renderer needs, and variable substitution. */

export interface Threshold {
  readonly color: string;
  /** Lower bound of the step. null means unbounded. */
  readonly value: number | null;
}

export interface FilePanel {
  readonly type: 'row' | 'stat' | 'timeseries';
  readonly title: string;
  readonly gridPos: { readonly x: number; readonly y: number; readonly w: number; readonly h: number };
  /** Absent in panels of type `row`. */
  readonly targets?: readonly { readonly expr: string; readonly legendFormat: string }[];
  readonly fieldConfig?: {
    readonly defaults: {
      readonly unit: string;
      readonly thresholds: { readonly steps: readonly Threshold[] };
      readonly mappings: readonly { readonly options: Readonly<Record<string, { readonly text: string }>> }[];
    };
  };
}

export interface DashboardFile {
  readonly title: string;
  readonly panels: readonly FilePanel[];
}

/** Substitutes dashboard variables as Grafana does with all clusters and nodes selected. */
export function substituteVariables(expr: string, job: string, rateInterval: string): string {
  return expr
    .replaceAll('$__rate_interval', rateInterval)
    .replaceAll('$cluster', '.*')
    .replaceAll('$job', job)
    .replaceAll('$instance', '.*');
}

/** Replaces placeholders such as `{{instance}}` with label values. */
export function formatLegend(format: string, labels: Readonly<Record<string, string>>): string {
  return format.replaceAll(/\{\{\s*(\w+)\s*\}\}/g, (_all, name: string) => labels[name] ?? '');
}
