/**
 * The clock of the expiry times in an export file.
 *
 * Keys expire by the store clock, which can stay wrong for long after a mistake. A file goes to other stores,
 * so its times follow the median of the store's, the leader's and this machine's clocks.
 */
import { internalsOf } from '../client/internals.ts';
import { StoreTime } from '../client/store_time.ts';
import type { Store } from '../client/types/store_types.ts';
import { MAX_CLOCK_OFFSET_MS } from '../wire/messages/clock_status.ts';

/** Returns the time on that clock, and how far the store clock is ahead of it: 0 if they about agree. */
export async function fileTime(store: Store): Promise<{ nowMs: number; storeAheadMs: number }> {
  const { core } = internalsOf(store);
  const { storeMs, wallMs } = await StoreTime.of(core).sync();
  const medianMs = [storeMs, wallMs, Math.floor(core.ports.clock.wallMs())].sort((a, b) => a - b)[1]!;
  const nowMs = Math.abs(storeMs - medianMs) > MAX_CLOCK_OFFSET_MS ? medianMs : storeMs;
  return { nowMs, storeAheadMs: storeMs - nowMs };
}
