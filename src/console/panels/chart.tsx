/**
 * A small chart of up to two minutes, with the same facts as text.
 *
 * Invariant: the line is broken where nothing was measured, and the scale begins at zero.
 */
import { formatSpan } from '../format.ts';
import { UNKNOWN } from './parts.tsx';

export const SPAN_MS = 120_000;
/** A longer time between two points means that the tab was hidden or the node was silent. */
export const MAX_GAP_MS = 7_000;
/** The first points fill the chart, instead of huddling at its edge. */
const MIN_SPAN_MS = 10_000;
const WIDTH = 240;
const HEIGHT = 56;

interface Point {
  readonly atMs: number;
  readonly value: number | undefined;
}

interface ChartProps {
  readonly title: string;
  readonly points: readonly Point[];
  readonly now: number | undefined;
  readonly note: string;
  format(value: number): string;
}

export function Chart({ title, points, now, note, format }: ChartProps) {
  const values = points.flatMap(({ value }) => value ?? []);
  const peak = Math.max(0, ...values);
  const endMs = points.at(-1)?.atMs ?? 0;
  const spanMs = Math.max(MIN_SPAN_MS, endMs - (points[0]?.atMs ?? endMs));
  const span = `last ${spanMs < 0.9 * SPAN_MS ? formatSpan(spanMs) : '2 min'}`;
  const runs: (readonly [x: number, y: number])[][] = [];
  for (const [at, { atMs, value }] of points.entries()) {
    if (value === undefined) continue;
    const before = points[at - 1];
    if (before?.value === undefined || atMs - before.atMs > MAX_GAP_MS) runs.push([]);
    runs.at(-1)!.push([WIDTH * (1 - (endMs - atMs) / spanMs), HEIGHT * (1 - value / (peak || 1))]);
  }
  const range = values.length > 0 ? `from ${format(Math.min(...values))} to ${format(peak)}` : 'not measured';
  return (
    <figure class="card padded chart">
      <figcaption>
        <span class="muted">{title}</span>
        <strong>{now === undefined ? UNKNOWN : format(now)}</strong>
        <small class="muted">{note}</small>
      </figcaption>
      <svg
        viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title} in the ${span}: ${range}`}
      >
        {runs.map((run) => (
          <>
            <path class="area" d={`M${run[0]![0]},${HEIGHT}L${run.join('L')}V${HEIGHT}`} />
            <path class="line" d={`M${run[0]}L${run.join('L')}`} />
          </>
        ))}
      </svg>
      <small class="muted axis" aria-hidden="true">
        <span>{span}</span>
        {peak > 0 && <span>peak {format(peak)}</span>}
      </small>
    </figure>
  );
}
