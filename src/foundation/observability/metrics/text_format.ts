/**
 * Renders metrics in the Prometheus text format 0.0.4, as etcd does.
 *
 * OpenMetrics is not offered. Prometheus would prefer it, but it reserves each counter's name without
 * `_total`, which collides with the aliases kept from earlier releases.
 */
import type { Histogram } from './instruments.ts';
import type { Family, Labels } from './registry.ts';

export const PROMETHEUS_TYPE = 'text/plain; version=0.0.4; charset=utf-8';

/** Also lists families without samples, so that their names and help texts are discoverable. */
export function prometheusText(families: readonly Family[]): string {
  const lines: string[] = [];
  for (const { name, help, type, samples } of families) {
    lines.push(`# HELP ${name} ${escapeHelp(help)}`, `# TYPE ${name} ${type}`);
    for (const { labels, value } of samples) {
      if (typeof value === 'number') lines.push(`${name}${formatLabels(labels)} ${formatNumber(value)}`);
      else pushHistogram(lines, name, labels, value);
    }
  }
  return `${lines.join('\n')}\n`;
}

function pushHistogram(
  lines: string[],
  name: string,
  labels: Labels,
  { bounds, counts, sum }: Histogram,
): void {
  let cumulativeCount = 0;
  for (const [at, count] of counts.entries()) {
    cumulativeCount += count;
    const bound = bounds[at];
    const le = bound === undefined ? '+Inf' : String(bound);
    lines.push(`${name}_bucket${formatLabels({ ...labels, le })} ${cumulativeCount}`);
  }
  lines.push(
    `${name}_sum${formatLabels(labels)} ${formatNumber(sum)}`,
    `${name}_count${formatLabels(labels)} ${cumulativeCount}`,
  );
}

function formatLabels(labels: Labels): string {
  const pairs = Object.entries(labels).map(([name, value]) => `${name}="${escapeLabel(String(value))}"`);
  return pairs.length === 0 ? '' : `{${pairs.join(',')}}`;
}

function formatNumber(value: number): string {
  if (Number.isFinite(value)) return String(value);
  if (Number.isNaN(value)) return 'NaN';
  return value > 0 ? '+Inf' : '-Inf';
}

const escapeHelp = (text: string): string => text.replaceAll('\\', '\\\\').replaceAll('\n', '\\n');
const escapeLabel = (text: string): string => escapeHelp(text).replaceAll('"', '\\"');
