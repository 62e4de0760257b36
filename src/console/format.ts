/** Numbers, sizes and durations as the console shows them. */

export { formatBytes } from '../foundation/wording/format_bytes.ts';

/** `toLocaleString` would pause the page to load its locale. */
export const formatCount = (count: number): string =>
  String(Math.round(count * 1000) / 1000).replace(/^-?\d+/, (whole) =>
    whole.replace(/\B(?=(\d{3})+$)/g, ','),
  );

/** Rounds down to the two largest units. */
export function formatSpan(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  const amounts = [seconds / 86_400, (seconds / 3600) % 24, (seconds / 60) % 60, seconds % 60].map(
    Math.floor,
  );
  const first = amounts.findIndex((amount) => amount > 0);
  const shown = (amount: number, at: number): string[] =>
    amount > 0 && at < first + 2 ? [`${amount} ${['d', 'h', 'min', 's'][at]}`] : [];
  return amounts.flatMap(shown).join(' ') || '0 s';
}

/** Like `formatSpan`, but also for a span below a second. */
export const spanText = (ms: number): string => (ms < 1_000 ? `${ms} ms` : formatSpan(ms));

export const counted = (count: number, noun: string): string =>
  `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`;

/** Says how far a time is from now: `in 5 min`, or `5 min ago`. */
export const formatRelative = (ms: number, nowMs = Date.now()): string =>
  ms > nowMs ? `in ${formatSpan(ms - nowMs)}` : `${formatSpan(nowMs - ms)} ago`;

/** The local date and time, to the second. */
export const formatTime = (ms: number): string =>
  new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 19).replace('T', ' ');
