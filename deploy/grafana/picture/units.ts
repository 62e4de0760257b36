/** Formats numbers in Grafana's units: 0.0123 seconds becomes `12.3 ms`. */

interface Step {
  readonly size: number;
  readonly suffix: string;
}

const steps = (base: number, suffixes: readonly string[]): Step[] =>
  suffixes.map((suffix, power) => ({ size: base ** power, suffix })).reverse();

/** The scales of each unit, largest first. */
const STEPS: Readonly<Record<string, readonly Step[]>> = {
  bytes: steps(1_024, [' B', ' KiB', ' MiB', ' GiB', ' TiB']),
  Bps: steps(1_000, [' B/s', ' kB/s', ' MB/s', ' GB/s']),
  ops: steps(1_000, ['/s', ' K/s', ' M/s']),
  s: [
    { size: 1, suffix: ' s' },
    { size: 1e-3, suffix: ' ms' },
    { size: 1e-6, suffix: ' µs' },
  ],
  percentunit: [{ size: 0.01, suffix: ' %' }],
};
const PLAIN = steps(1_000, ['', ' K', ' M', ' G']);

/** Returns the scale (such as KiB or ms) for displaying a value. All labels on an axis share one scale. */
export function stepFor(unit: string, value: number): Step {
  const all = STEPS[unit] ?? PLAIN;
  return all.find(({ size }) => Math.abs(value) >= size) ?? (all.at(-1) as Step);
}

export function formatValue(value: number, { size, suffix }: Step): string {
  const scaled = value / size;
  const digits = Math.abs(scaled) >= 99.95 ? 0 : Math.abs(scaled) >= 9.995 ? 1 : 2;
  // Number() drops trailing zeros. Zero is shown without a unit.
  const text = String(Number(scaled.toFixed(digits)));
  return text === '0' ? '0' : `${text}${suffix}`;
}

/** Returns 3 to 6 round grid line values, from 0 to at least `highest`. */
export function ticks(unit: string, highest: number): number[] {
  const top = highest > 0 ? highest : 1;
  const { size } = stepFor(unit, top);
  const rough = top / size / 4;
  const power = 10 ** Math.floor(Math.log10(rough));
  const gap = [1, 2, 2.5, 5, 10].map((factor) => factor * power).find((one) => one >= rough) as number;
  const count = Math.ceil(top / size / gap - 1e-9);
  return Array.from({ length: count + 1 }, (_, at) => at * gap * size);
}
