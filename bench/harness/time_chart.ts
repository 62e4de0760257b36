/** Draws samples over time as an SVG: one panel for each measure, and one line for each process or system. */
import { escapeXml, shortNumber } from '../cases/engine/chart.ts';

export interface Panel {
  readonly title: string;
  readonly lines: ReadonlyMap<string, readonly number[]>;
}

const WIDTH = 760;
const PANEL_HEIGHT = 150;
const PLOT = { left: 60, right: WIDTH - 110, top: 30, bottom: PANEL_HEIGHT - 20 };
const COLOURS = ['#0072b2', '#e69f00', '#009e73', '#cc79a7'];

const text = (x: number, y: number, content: string, more = ''): string =>
  `<text x="${x}" y="${y}" ${more}>${escapeXml(content)}</text>`;

export function drawOverTime(panels: readonly Panel[], seconds: number): string {
  const drawn = panels.map(
    (panel, at) => `<g transform="translate(0 ${at * PANEL_HEIGHT})">${drawPanel(panel, seconds)}</g>`,
  );
  const size = `width="${WIDTH}" height="${panels.length * PANEL_HEIGHT}"`;
  return `<svg xmlns="http://www.w3.org/2000/svg" ${size} font-family="sans-serif" font-size="12"><title>Each measure over time</title><rect ${size} fill="#fff"/>\n${drawn.join('\n')}\n</svg>\n`;
}

function drawPanel({ title, lines }: Panel, seconds: number): string {
  const { left, right, top, bottom } = PLOT;
  const highest = Math.max(...[...lines.values()].flat());
  const drawn = [...lines].map(([name, values], at) => {
    const points = values.map((value, n) => {
      const x = left + ((n + 1) / values.length) * (right - left);
      return `${x.toFixed(1)},${(bottom - (value / highest) * (bottom - top)).toFixed(1)}`;
    });
    const colour = COLOURS[at % COLOURS.length];
    const label = text(right + 10, top + 10 + 16 * at, name, `fill="${colour}"`);
    return `<polyline points="${points.join(' ')}" fill="none" stroke="${colour}" stroke-width="1.5"/>${label}`;
  });
  return [
    text(left, top - 12, title, 'font-weight="bold"'),
    `<path d="M${left} ${top}V${bottom}H${right}" fill="none" stroke="#888"/>`,
    text(left - 6, top + 4, shortNumber(highest), 'text-anchor="end"'),
    text(left - 6, bottom + 4, '0', 'text-anchor="end"'),
    text(
      right,
      bottom + 15,
      seconds < 120 ? `${seconds} s` : `${(seconds / 60).toFixed(0)} minutes`,
      'text-anchor="end"',
    ),
    ...drawn,
  ].join('');
}
