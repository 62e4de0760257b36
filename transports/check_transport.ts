/** Validates what a program passes as a transport. */
import { isCustomEndpoint, RESERVED_SCHEMES } from '../src/foundation/address.ts';
import { invalidArgument } from '../src/foundation/errors.ts';
import { propertyOf } from '../src/foundation/is_object.ts';
import { settingsOf } from './built_in.ts';
import type { PeerTransport } from './peer_transport.ts';

export const TRANSPORT_SHAPE = 'an object with address, listen() and dial()';

export const isTransport = (value: unknown): value is PeerTransport =>
  typeof propertyOf(value, 'address') === 'string' &&
  ['listen', 'dial'].every((name) => typeof propertyOf(value, name) === 'function');

/**
 * The scheme decides whether a connection has checksums, so a program's transport cannot share one with TCP
 * or NATS.
 * @throws KvError INVALID_ARGUMENT
 */
export function checkTransport(transport: unknown): void {
  if (!isTransport(transport)) throw invalidArgument(`a transport is ${TRANSPORT_SHAPE}`);
  if (settingsOf(transport) !== undefined || isCustomEndpoint(transport.address)) return;
  throw invalidArgument(
    `the transport's address is ${JSON.stringify(transport.address)}, allowed: SCHEME://... of up to 256 ASCII characters without spaces or commas, with a lowercase scheme of its own (not ${RESERVED_SCHEMES.join(', ')})`,
  );
}
