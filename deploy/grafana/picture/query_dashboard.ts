/** Runs a dashboard's queries against Prometheus and renders the results. */
import { type DashboardFile, type FilePanel, formatLegend, substituteVariables } from './dashboard_file.ts';
import { type Curve, drawDashboard, type PanelData } from './draw_dashboard.ts';
import type { PrometheusClient, Range } from './prometheus_client.ts';

const POINTS = 120;

export interface PictureOptions {
  readonly prometheus: Pick<PrometheusClient, 'queryRange'>;
  readonly job: string;
  readonly minutes: number;
  readonly nowMs: number;
}

/** Renders a dashboard as SVG for the last `options.minutes` minutes. */
export async function renderDashboard(file: DashboardFile, options: PictureOptions): Promise<string> {
  const { prometheus, job, minutes, nowMs } = options;
  const endSeconds = Math.floor(nowMs / 1_000);
  const stepSeconds = Math.max(1, Math.round((minutes * 60) / POINTS));
  const range: Range = { startSeconds: endSeconds - minutes * 60, endSeconds, stepSeconds };
  // Approximates Grafana's $__rate_interval: four scrape intervals, or one step if that is longer.
  const rateInterval = `${Math.max(4 * stepSeconds, 10)}s`;
  const queryPanel = async (panel: FilePanel): Promise<PanelData> => {
    const results = (panel.targets ?? []).map(async ({ expr, legendFormat }): Promise<Curve[]> => {
      const lines = await prometheus.queryRange(substituteVariables(expr, job, rateInterval), range);
      const curves = lines.map(({ labels, points }) => ({
        name: formatLegend(legendFormat, labels),
        points,
      }));
      return curves.toSorted((a, b) => (a.name < b.name ? -1 : 1));
    });
    return { panel, curves: (await Promise.all(results)).flat() };
  };
  return drawDashboard(file, await Promise.all(file.panels.map(queryPanel)), range);
}
