/**
 * The entry point for application worker threads that read a store opened by another thread of the same
 * process.
 */

import type { ReaderHandle } from './embedded/threads/mailbox.ts';
import { Reader } from './embedded/threads/reader.ts';
import { realPorts } from './foundation/real_ports.ts';

/**
 * Attaches this thread as a reader. Get `handle` from `store.readers[i].handle()` and send it by
 * `postMessage`, with `handle.port` in the transfer list.
 * @throws KvError INVALID_ARGUMENT if called in the store's own thread or with an invalid handle
 */
export function attachReader(handle: ReaderHandle): Reader {
  return new Reader(handle, realPorts());
}
