/** Compares this machine's clock with the store clock, for commands that name a time or restore a TTL. */
import { KvError } from '../foundation/errors.ts';
import {
  clockStatusOf,
  MAX_CLOCK_OFFSET_MS,
  offsetFromCaller,
  offsetText,
} from '../wire/messages/clock_status.ts';
import { type GlobalOptions, withAdmin } from './endpoints.ts';

/**
 * Returns the store time minus this machine's time, or 0 if the node does not report it.
 * @param timeFlag The option that names a time for the cluster to map, if one is given.
 * @throws KvError INVALID_ARGUMENT if there is a `timeFlag` and the clocks disagree
 */
export async function storeClockOffsetMs(globals: GlobalOptions, timeFlag?: string): Promise<number> {
  const sentMs = Date.now();
  const clock = clockStatusOf(await withAdmin(globals, (admin) => admin.status()));
  if (clock === undefined) return 0;
  const offsetMs = offsetFromCaller(clock, sentMs, Date.now());
  // A node that sees the offset itself rejects the time, and names the likely revisions.
  if (timeFlag === undefined || clock.isOff || Math.abs(offsetMs) <= MAX_CLOCK_OFFSET_MS) return offsetMs;
  throw new KvError(
    'INVALID_ARGUMENT',
    `cannot map ${timeFlag} to a revision: ${offsetText(offsetMs, "this machine's clock")}; correct the wrong clock, or use --revision`,
  );
}

/** The revision of a store before its first write. */
const EMPTY_REVISION = 1;

/**
 * Rejects a time at which the store had no writes yet: it is probably a typo, and undoing to it deletes all.
 * @param key A key that the user may read.
 * @throws KvError INVALID_ARGUMENT, with the time at which the history begins
 */
export function assertWithinHistory(
  globals: GlobalOptions,
  key: Uint8Array,
  timeMs: number,
  nowMs: number,
): Promise<void> {
  return withAdmin(globals, async (admin) => {
    const hasBegun = async (atMs: number): Promise<boolean> =>
      (await admin.revisionAt(key, atMs)) > EMPTY_REVISION;
    if (await hasBegun(timeMs)) return;
    const problem = `cannot restore to ${new Date(timeMs).toISOString()}`;
    let [before, after] = [timeMs, Math.ceil(nowMs)];
    if (!(await hasBegun(after)))
      throw new KvError('INVALID_ARGUMENT', `${problem}: the store has no writes`);
    // Nodes do not report the time, but bisection finds it in about 40 reads.
    while (after - before > 1) {
      const middle = Math.floor((before + after) / 2);
      if (await hasBegun(middle)) after = middle;
      else before = middle;
    }
    throw new KvError(
      'INVALID_ARGUMENT',
      `${problem}: the store's history begins at ${new Date(after).toISOString()}; specify a later time, or use --revision`,
    );
  });
}
