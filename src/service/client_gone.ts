/** Ends the work of a call whose client has disconnected. */
import { KvError } from '../foundation/errors.ts';
import type { CallOptions } from './service.ts';

export function clientGoneError(): KvError {
  return new KvError('CANCELLED', 'the client disconnected');
}

/**
 * Call it before costly work that has waited in a queue, or an overload would keep the node busy for clients
 * that have given up.
 * @throws KvError CANCELLED
 */
export function checkClientPresent(options: CallOptions | undefined): void {
  if (options?.responseMemory?.closed === true && options.outlivesClient !== true) throw clientGoneError();
}
