/**
 * A small chart of the last two minutes, with the same facts as text.
 *
 * Invariant: the line is broken where nothing was measured, and the scale begins at zero.
 */
import { UNKNOWN } from './parts.tsx';

export const SPAN_MS = 120_000;
/** A longer time between two points means that the tab was hidden or the node was silent. */
export const MAX_GAP_MS = 7_000;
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
  const runs: (readonly [x: number, y: number])[][] = [];
  for (const [at, { atMs, value }] of points.entries()) {
    if (value === undefined) continue;
    const before = points[at - 1];
    if (before?.value === undefined || atMs - before.atMs > MAX_GAP_MS) runs.push([]);
    runs.at(-1)!.push([WIDTH * (1 - (endMs - atMs) / SPAN_MS), HEIGHT * (1 - value / (peak || 1))]);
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
        aria-label={`${title} in the last 2 minutes: ${range}`}
      >
        {runs.map((run) => (
          <>
            <path class="area" d={`M${run[0]![0]},${HEIGHT}L${run.join('L')}V${HEIGHT}`} />
            <path class="line" d={`M${run[0]}L${run.join('L')}`} />
          </>
        ))}
      </svg>
      <small class="muted axis" aria-hidden="true">
        <span>last 2 min</span>
        {values.length > 0 && <span>peak {format(peak)}</span>}
      </small>
    </figure>
  );
}
