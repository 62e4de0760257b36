/**
 * Peer queries added after release 0.1.0. They travel in the body of a status request. Release 0.1.0 ignores
 * that body and responds with its status.
 *
 *     question := { NAME: ... }          answer := { NAME: ... }          JSON
 *
 * A new peer call therefore needs no new operation code. If the response lacks NAME, the caller knows that
 * the peer does not support the query.
 */
import * as z from 'zod';
import { KvError } from '../../errors.ts';
import { decodeJson } from '../../wire/peer_codec.ts';

const querySchema = z.record(z.string(), z.unknown());

/**
 * Dispatches a query to the function registered under its name.
 * @throws KvError PROTOCOL
 */
export async function dispatchStatusQuery(
  body: Uint8Array,
  responders: Readonly<Record<string, (body: Uint8Array) => Promise<Uint8Array>>>,
): Promise<Uint8Array> {
  const { success, data } = querySchema.safeParse(decodeJson(body));
  const name = success ? Object.keys(responders).find((known) => Object.hasOwn(data, known)) : undefined;
  if (name === undefined)
    throw new KvError('PROTOCOL', 'a node asks something that this release does not know');
  return responders[name]!(body);
}
