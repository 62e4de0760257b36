/**
 * A minimal Raft frame parser for the invariant checks. It decodes as little as possible, because it sees
 * every frame of every run.
 *
 *     payload := FRAME_RAFT version:u8 type:u8 from:varint to:varint term:varint …  (wire/raft_codec.ts)
 */

import { ByteReader } from '../../wire/bytes/varint.ts';
import { FRAME_RAFT } from '../../wire/peer_codec.ts';
import { TYPE_NUMBERS } from '../../wire/raft_codec.ts';

/** The claim that a frame makes for its sender: a vote, leadership, or a durable log up to an index. */
export type FrameClaim =
  | { readonly type: 'vote'; readonly from: number; readonly to: number; readonly term: number }
  | { readonly type: 'leads'; readonly from: number; readonly term: number }
  | { readonly type: 'holds'; readonly from: number; readonly term: number; readonly index: number };

/**
 * Returns the claim that a frame makes, or undefined if it makes none.
 * REQUIRES: a node produced the frame, so it is well-formed.
 */
export function parseFrameClaim(payload: Uint8Array): FrameClaim | undefined {
  if (payload[0] !== FRAME_RAFT) return undefined;
  const type = payload[2];
  switch (type) {
    case TYPE_NUMBERS.voteRequest:
    case TYPE_NUMBERS.voteResponse:
    case TYPE_NUMBERS.appendRequest:
    case TYPE_NUMBERS.appendResponse:
    case TYPE_NUMBERS.heartbeatRequest:
      break;
    default:
      return undefined;
  }
  const reader = new ByteReader(payload.subarray(3));
  const from = reader.varint();
  const to = reader.varint();
  const term = reader.varint();
  if (type === TYPE_NUMBERS.voteRequest) return { type: 'vote', from, to: from, term };
  if (type === TYPE_NUMBERS.voteResponse) return reader.bool() ? { type: 'vote', from, to, term } : undefined;
  if (type !== TYPE_NUMBERS.appendResponse) return { type: 'leads', from, term };
  return reader.bool() ? undefined : { type: 'holds', from, term, index: reader.varint() };
}
