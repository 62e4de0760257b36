/**
 * Renders a dashboard as SVG with Grafana's layout.
 *
 * The output is valid XML for any labels, references no external fonts or scripts, and is readable on light
 * and dark pages.
 */
import { escapeXml } from '../../../bench/engine/chart.ts';
import type { DashboardFile, FilePanel } from './dashboard_file.ts';
import type { Point, Range } from './prometheus_client.ts';
import { formatValue, scaleFor, ticks } from './units.ts';

/** A time series and its legend name. Stat panels show only the last point. */
export interface Curve {
  readonly name: string;
  readonly points: readonly Point[];
}

export interface PanelData {
  readonly panel: FilePanel;
  readonly curves: readonly Curve[];
}

const WIDTH = 1_000;
const COLUMN_WIDTH = WIDTH / 24;
const GRID_ROW_HEIGHT = 26;
const GAP = 8;
const TOP = 40;
/** Padding between a chart and its panel's border. */
const INSET = { left: 58, right: 14, top: 34, bottom: 44 };

const CURVE_COLORS = ['#e8590c', '#3b82c4', '#2f9e77', '#9c6ade', '#b08d2e', '#d6457f', '#8b949e'];

const STYLE = `
    text { font: 12px system-ui, -apple-system, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328; }
    .page { fill: #f6f8fa; }
    .panel { fill: #ffffff; stroke: #d1d9e0; }
    .heading { font-size: 17px; font-weight: 600; }
    .row { font-weight: 600; fill: #59636e; }
    .title { font-size: 13px; font-weight: 600; }
    .quiet { font-size: 11px; fill: #59636e; }
    .number { font-size: 27px; font-weight: 600; }
    .green { fill: #1a7f37; }
    .yellow { fill: #9a6700; }
    .red { fill: #cf222e; }
    .grid { stroke: #e4e8ec; }
    .curve { fill: none; stroke-width: 1.6; stroke-linejoin: round; }
    @media (prefers-color-scheme: dark) {
      text { fill: #e6edf3; }
      .page { fill: #0d1117; }
      .panel { fill: #161b22; stroke: #30363d; }
      .row, .quiet { fill: #9198a1; }
      .green { fill: #3fb950; }
      .yellow { fill: #d29922; }
      .red { fill: #f85149; }
      .grid { stroke: #2a3038; }
    }`;

interface Box {
  readonly x: number;
  readonly y: number;
  readonly width: number;
  readonly height: number;
}

const oneDecimal = (value: number): string => String(Number(value.toFixed(1)));

function text(x: number, y: number, style: string, content: string, anchor = 'start'): string {
  const anchorAttribute = anchor === 'start' ? '' : ` text-anchor="${anchor}"`;
  return `<text class="${style}" x="${oneDecimal(x)}" y="${oneDecimal(y)}"${anchorAttribute}>${escapeXml(content)}</text>`;
}

function boxOf({ gridPos: { x, y, w, h } }: FilePanel): Box {
  return {
    x: x * COLUMN_WIDTH + GAP / 2,
    y: TOP + y * GRID_ROW_HEIGHT + GAP / 2,
    width: w * COLUMN_WIDTH - GAP,
    height: h * GRID_ROW_HEIGHT - GAP,
  };
}

function drawNumber({ panel, curves }: PanelData, box: Box): string[] {
  const value = curves[0]?.points.at(-1)?.[1];
  const middle = box.x + box.width / 2;
  if (value === undefined) return [text(middle, box.y + 66, 'quiet', 'no data', 'middle')];
  const { unit, thresholds, mappings } = panel.fieldConfig!.defaults;
  const color = thresholds.steps.findLast((step) => step.value === null || value >= step.value)?.color;
  const shown = mappings[0]?.options[String(value)]?.text ?? formatValue(value, scaleFor(unit, value));
  return [text(middle, box.y + 66, `number ${color}`, shown, 'middle')];
}

/** Builds SVG path data. Non-finite values leave a gap in the curve. */
function path(points: readonly Point[], at: (point: Point) => readonly [number, number]): string {
  let isDrawing = false;
  return points
    .map((point) => {
      if (!Number.isFinite(point[1])) {
        isDrawing = false;
        return '';
      }
      const command = isDrawing ? ' ' : 'M';
      isDrawing = true;
      return command + at(point).map(oneDecimal).join(' ');
    })
    .join('');
}

/** Draws the legend. Names that do not fit are replaced by a count. */
function drawLegend(curves: readonly Curve[], x: number, y: number, right: number): string[] {
  const drawn: string[] = [];
  let left = x;
  for (const [at, { name }] of curves.entries()) {
    const width = 32 + name.length * 6;
    if (left + width > right && at < curves.length - 1) {
      drawn.push(text(left, y, 'quiet', `+ ${curves.length - at}`));
      break;
    }
    const color = CURVE_COLORS[at % CURVE_COLORS.length];
    drawn.push(
      `<rect x="${oneDecimal(left)}" y="${oneDecimal(y - 5)}" width="12" height="3" fill="${color}"/>`,
    );
    drawn.push(text(left + 16, y, 'quiet', name));
    left += width;
  }
  return drawn;
}

function drawLines({ panel, curves }: PanelData, box: Box, range: Range): string[] {
  const { unit } = panel.fieldConfig!.defaults;
  const values = curves.flatMap(({ points }) => points.map(([, value]) => value)).filter(Number.isFinite);
  const marks = ticks(unit, Math.max(0, ...values));
  const highest = marks.at(-1) as number;
  const [left, right] = [box.x + INSET.left, box.x + box.width - INSET.right];
  const [top, bottom] = [box.y + INSET.top, box.y + box.height - INSET.bottom];
  const seconds = range.endSeconds - range.startSeconds;
  const atTime = (time: number): number => left + ((time - range.startSeconds) / seconds) * (right - left);
  const atValue = (value: number): number => bottom - (value / highest) * (bottom - top);
  const grid = marks.flatMap((mark) => [
    `<path class="grid" d="M${oneDecimal(left)} ${oneDecimal(atValue(mark))}H${oneDecimal(right)}"/>`,
    text(left - 6, atValue(mark) + 4, 'quiet', formatValue(mark, scaleFor(unit, highest)), 'end'),
  ]);
  const minutes = Math.round(seconds / 60);
  const times = [
    text(left, bottom + 15, 'quiet', `${minutes} min ago`),
    text((left + right) / 2, bottom + 15, 'quiet', `${oneDecimal(minutes / 2)} min ago`, 'middle'),
    text(right, bottom + 15, 'quiet', 'now', 'end'),
  ];
  const drawn = curves.map(({ points }, at) => {
    const d = path(points, ([time, value]) => [atTime(time), atValue(value)]);
    return `<path class="curve" stroke="${CURVE_COLORS[at % CURVE_COLORS.length]}" d="${d}"/>`;
  });
  return [...grid, ...times, ...drawn, ...drawLegend(curves, left, box.y + box.height - 10, right)];
}

function drawPanel(data: PanelData, range: Range): string[] {
  const { panel } = data;
  const box = boxOf(panel);
  if (panel.type === 'row') return [text(box.x + 2, box.y + 15, 'row', panel.title)];
  const { x, y, width, height } = box;
  const frame = `<rect class="panel" x="${oneDecimal(x)}" y="${oneDecimal(y)}" width="${oneDecimal(width)}" height="${oneDecimal(height)}" rx="5"/>`;
  if (panel.type === 'stat')
    return [frame, text(x + width / 2, y + 22, 'title', panel.title, 'middle'), ...drawNumber(data, box)];
  return [frame, text(x + 12, y + 21, 'title', panel.title), ...drawLines(data, box, range)];
}

/** Renders all panels into one SVG document. */
export function drawDashboard(file: DashboardFile, panels: readonly PanelData[], range: Range): string {
  const lowest = Math.max(...file.panels.map(({ gridPos }) => gridPos.y + gridPos.h));
  const height = TOP + lowest * GRID_ROW_HEIGHT + GAP / 2;
  return `${[
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" width="${WIDTH}" height="${height}" role="img" aria-labelledby="title">`,
    `<title id="title">${escapeXml(file.title)}</title>`,
    `<style>${STYLE}\n</style>`,
    `<rect class="page" width="${WIDTH}" height="${height}" rx="6"/>`,
    text(GAP, 27, 'heading', file.title),
    ...panels.flatMap((data) => drawPanel(data, range)),
    '</svg>',
  ].join('\n')}\n`;
}
