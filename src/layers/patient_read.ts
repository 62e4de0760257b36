/** Lets a call without a time limit of its own outlast an outage, as a watch does. */
import type { StoreCore } from '../client/store_core.ts';
import { hasCode } from '../foundation/errors.ts';
import { sleep } from '../foundation/pacing/sleep.ts';

const RETRY_MS = 100;

/** Repeats a read while no node can serve it, until the signal aborts or the store closes. */
export async function patientRead<T>(
  core: StoreCore,
  signal: AbortSignal,
  read: () => Promise<T>,
): Promise<T> {
  for (; ; await sleep(core.ports, RETRY_MS, signal))
    try {
      return await read();
    } catch (error) {
      const isOutage = hasCode(error, 'UNAVAILABLE', 'NO_LEADER', 'NOT_LEADER', 'TIMEOUT', 'OVERLOADED');
      if (!isOutage || signal.aborted || core.closeController.signal.aborted) throw error;
    }
}
