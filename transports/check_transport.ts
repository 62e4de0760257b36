/** Validates what a program passes as a transport. */

import { invalidArgument } from '../src/foundation/errors.ts';
import { propertyOf } from '../src/foundation/is_object.ts';
import { isCustomEndpoint, RESERVED_SCHEMES } from '../src/foundation/streams/address.ts';
import { settingsOf } from './built_in.ts';
import type { PeerTransport } from './peer_transport.ts';

export const TRANSPORT_SHAPE = 'an object with address, listen() and dial()';

function shapeProblemOf(value: unknown): string | undefined {
  const hasMethod = (name: string): boolean => typeof propertyOf(value, name) === 'function';
  if (typeof value === 'function') return 'call the function that makes it';
  if (hasMethod('then')) return 'await the promise';
  if (typeof propertyOf(value, 'address') !== 'string') return 'this one lacks a string as address';
  const missing = ['listen', 'dial'].find((name) => !hasMethod(name));
  return missing && `this one lacks ${missing}()`;
}

/**
 * The scheme decides whether a connection has checksums, so a program's transport cannot share one with TCP
 * or NATS.
 * @throws KvError INVALID_ARGUMENT
 */
export function checkTransport(transport: PeerTransport): void {
  const problem = shapeProblemOf(transport);
  if (problem !== undefined) throw invalidArgument(`a transport is ${TRANSPORT_SHAPE}: ${problem}`);
  if (settingsOf(transport) !== undefined || isCustomEndpoint(transport.address)) return;
  throw invalidArgument(
    `the transport's address is ${JSON.stringify(transport.address)}, allowed: SCHEME://... of up to 256 ASCII characters without spaces or commas, with a lowercase scheme of its own (not ${RESERVED_SCHEMES.join(', ')})`,
  );
}
