/** Compares this machine's clock with the store clock, for commands that name a time or restore a TTL. */
import { KvError } from '../errors.ts';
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
