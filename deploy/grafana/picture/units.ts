/** Formats numbers in Grafana's units: 0.0123 seconds becomes `12.3 ms`. */

interface UnitScale {
  readonly size: number;
  readonly suffix: string;
}

const makeScales = (base: number, suffixes: readonly string[]): UnitScale[] =>
  suffixes.map((suffix, power) => ({ size: base ** power, suffix })).reverse();

/** The scales of each unit, largest first. */
const UNIT_SCALES: Readonly<Record<string, readonly UnitScale[]>> = {
  bytes: makeScales(1_024, [' B', ' KiB', ' MiB', ' GiB', ' TiB']),
  Bps: makeScales(1_000, [' B/s', ' kB/s', ' MB/s', ' GB/s']),
  ops: makeScales(1_000, ['/s', ' K/s', ' M/s']),
  s: [
    { size: 1, suffix: ' s' },
    { size: 1e-3, suffix: ' ms' },
    { size: 1e-6, suffix: ' µs' },
  ],
  percentunit: [{ size: 0.01, suffix: ' %' }],
};
const DEFAULT_SCALES = makeScales(1_000, ['', ' K', ' M', ' G']);

/** Returns the scale (such as KiB or ms) for displaying a value. All labels on an axis share one scale. */
export function scaleFor(unit: string, value: number): UnitScale {
  const all = UNIT_SCALES[unit] ?? DEFAULT_SCALES;
  return all.find(({ size }) => Math.abs(value) >= size) ?? (all.at(-1) as UnitScale);
}

export function formatValue(value: number, { size, suffix }: UnitScale): string {
  const scaled = value / size;
  const digits = Math.abs(scaled) >= 99.95 ? 0 : Math.abs(scaled) >= 9.995 ? 1 : 2;
  // Number() drops trailing zeros. Zero is shown without a unit.
  const text = String(Number(scaled.toFixed(digits)));
  return text === '0' ? '0' : `${text}${suffix}`;
}

/** Returns 3 to 6 round grid line values, from 0 to at least `highest`. */
export function ticks(unit: string, highest: number): number[] {
  const top = highest > 0 ? highest : 1;
  const { size } = scaleFor(unit, top);
  const rough = top / size / 4;
  const power = 10 ** Math.floor(Math.log10(rough));
  const gap = [1, 2, 2.5, 5, 10].map((factor) => factor * power).find((one) => one >= rough) as number;
  const count = Math.ceil(top / size / gap - 1e-9);
  return Array.from({ length: count + 1 }, (_, at) => at * gap * size);
}
