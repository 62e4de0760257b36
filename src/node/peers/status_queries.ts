/**
 * Named JSON queries between nodes, which let a release add a peer call without breaking a rolling upgrade. A
 * query travels in the body of a status request (PEER_STATUS). For example, a follower sends
 * `{ "clocks": {} }`, and the leader's responder for `clocks` answers.
 *
 *     query := { NAME: ... }          answer := { NAME: ... }          JSON
 *
 * A new peer call therefore needs no new operation code. A peer rejects an unknown query with PROTOCOL.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import type { NodeId } from '../../raft/types.ts';
import { decodeJson, encodeJson, PEER_STATUS } from '../../wire/peer_codec.ts';
import { type PeerRpc, parsePeerJson } from './peer_rpc.ts';

const querySchema = lazy(() => z.record(z.string(), z.unknown()));

export type StatusResponders = Readonly<Record<string, (body: Uint8Array) => Promise<Uint8Array>>>;

/** @throws KvError UNAVAILABLE, TIMEOUT, PROTOCOL, or the peer's own error */
export async function askPeer<T>(
  rpc: PeerRpc,
  peer: NodeId,
  query: object,
  answerSchema: z.ZodType<T>,
  timeoutMs: number,
): Promise<T> {
  return parsePeerJson(answerSchema, await rpc.call(peer, PEER_STATUS, encodeJson(query), timeoutMs));
}

/**
 * Answers a peer's named query, such as `{ "clocks": {} }`, by calling the responder with that name.
 * @throws KvError PROTOCOL
 */
export async function dispatchStatusQuery(
  body: Uint8Array,
  responders: StatusResponders,
): Promise<Uint8Array> {
  const { success, data } = querySchema().safeParse(decodeJson(body));
  const name = success ? Object.keys(responders).find((known) => Object.hasOwn(data, known)) : undefined;
  if (name === undefined)
    throw new KvError('PROTOCOL', 'unknown status query from a peer, which may run a newer release');
  return responders[name]!(body);
}
