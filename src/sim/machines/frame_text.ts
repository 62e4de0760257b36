/**
 * Summarizes frames between nodes for timelines: kind, term, indexes and entries.
 *
 * Formatting never throws and has no side effects. It is used only in recorded runs, because decoding a frame
 * costs more than delivering it.
 */
import { KvError } from '../../foundation/errors.ts';
import type { AppendRequest, AppendResponse, Message } from '../../raft/types.ts';
import {
  decodeIntroduction,
  decodeRequest,
  decodeResponse,
  decodeStoreTime,
  FRAME_INTRODUCTION,
  FRAME_RAFT,
  FRAME_REQUEST,
  FRAME_RESPONSE,
  FRAME_TIME,
  PEER_LEASE_RENEW,
  PEER_MEMBER_ADD,
  PEER_MEMBER_PROMOTE,
  PEER_MEMBER_REMOVE,
  PEER_MEMBER_UPDATE,
  PEER_MEMBERS,
  PEER_MOVE_LEADER,
  PEER_REMOVED,
  PEER_SNAPSHOT,
  PEER_SNAPSHOT_READ,
  PEER_STATUS,
  PEER_WRITE,
} from '../../wire/peer_codec.ts';
import { decodeMessage } from '../../wire/raft_codec.ts';

/** Message categories for folding and filtering. `client` is traffic on a client connection. */
export const MESSAGE_KINDS = [
  'vote',
  'append',
  'heartbeat',
  'read',
  'snapshot',
  'rpc',
  'client',
  'other',
] as const;
export type MessageKind = (typeof MESSAGE_KINDS)[number];

const OPERATIONS: ReadonlyMap<number, string> = new Map([
  [PEER_WRITE, 'write'],
  [PEER_STATUS, 'status'],
  [PEER_MEMBERS, 'members'],
  [PEER_MEMBER_ADD, 'add member'],
  [PEER_MEMBER_PROMOTE, 'promote member'],
  [PEER_MEMBER_UPDATE, 'update member'],
  [PEER_MEMBER_REMOVE, 'remove member'],
  [PEER_MOVE_LEADER, 'move leader'],
  [PEER_REMOVED, 'you were removed'],
  [PEER_SNAPSHOT, 'snapshot to repair from'],
  [PEER_SNAPSHOT_READ, 'read snapshot'],
  [PEER_LEASE_RENEW, 'renew leases'],
]);

/** Maps the first word of each description below to its message kind. */
const KIND_BY_FIRST_WORD: ReadonlyMap<string, MessageKind> = new Map<string, MessageKind>([
  ['pre-vote', 'vote'],
  ['vote', 'vote'],
  ['elect', 'vote'],
  ['append', 'append'],
  ['appended', 'append'],
  ['heartbeat', 'heartbeat'],
  ['read', 'read'],
  ['snapshot', 'snapshot'],
  ['rpc', 'rpc'],
  ['introduction:', 'rpc'],
  ['time:', 'rpc'],
  ['bytes', 'client'],
]);

/** Derives a message's kind from its trace text. */
export function messageKindOf(text: string): MessageKind {
  const space = text.indexOf(' ');
  return KIND_BY_FIRST_WORD.get(space < 0 ? text : text.slice(0, space)) ?? 'other';
}

/** Returns a short description of a frame between two nodes. */
export function describeFrame(payload: Uint8Array): string {
  try {
    switch (payload[0]) {
      case FRAME_RAFT:
        return describeMessage(decodeMessage(payload.subarray(1)));
      case FRAME_REQUEST: {
        const { id, operation, body } = decodeRequest(payload);
        return `rpc ${id}: ${OPERATIONS.get(operation) ?? operation}, ${body.length} bytes`;
      }
      case FRAME_RESPONSE: {
        const answer = decodeResponse(payload);
        return `rpc ${answer.id}: ${answer.ok ? `answer, ${answer.body.length} bytes` : answer.error.code}`;
      }
      case FRAME_TIME:
        return `time: ${decodeStoreTime(payload).timeMs}`;
      case FRAME_INTRODUCTION:
        return `introduction: reached at ${decodeIntroduction(payload)}`;
      default:
        return `unknown frame, ${payload.length} bytes`;
    }
  } catch (error) {
    const why = error instanceof KvError ? error.code : String(error);
    return `unreadable frame, ${payload.length} bytes: ${why}`;
  }
}

function describeMessage(message: Message): string {
  const { term } = message;
  switch (message.type) {
    case 'preVoteRequest':
      return `pre-vote for term ${term}? log ends at ${message.lastIndex} (term ${message.lastTerm})`;
    case 'preVoteResponse':
      return `pre-vote ${message.granted ? 'granted' : 'refused'}, term ${term}`;
    case 'voteRequest': {
      const why = message.transfer ? ' (leadership handed over)' : '';
      return `vote in term ${term}? log ends at ${message.lastIndex} (term ${message.lastTerm})${why}`;
    }
    case 'voteResponse':
      return `vote ${message.granted ? 'granted' : 'refused'}, term ${term}`;
    case 'appendRequest':
      return describeAppend(message);
    case 'appendResponse':
      return describeAppendResponse(message);
    case 'heartbeatRequest': {
      const round = message.readRound === 0 ? '' : `, read round ${message.readRound}`;
      return `heartbeat term ${term}, commit ${message.commit}${round}`;
    }
    case 'heartbeatResponse':
      return `heartbeat answer term ${term}${message.readRound === 0 ? '' : `, read round ${message.readRound}`}`;
    case 'readIndexRequest':
      return `read index? (${message.context}) term ${term}`;
    case 'readIndexResponse':
      return `read index ${message.index === 0 ? 'unknown' : message.index} (${message.context}) term ${term}`;
    case 'snapshotChunkRequest': {
      const { index, sizeBytes } = message.snapshot;
      const end = message.offset + message.data.length;
      return `snapshot up to ${index}: bytes ${message.offset}..${end} of ${sizeBytes}, term ${term}`;
    }
    case 'snapshotChunkResponse':
      return `snapshot up to ${message.snapshotIndex}: want bytes from ${message.nextOffset}, term ${term}`;
    case 'timeoutNowRequest':
      return `elect yourself now, term ${term}`;
  }
}

function describeAppend({ term, prevIndex, prevTerm, commit, entries }: AppendRequest): string {
  const count = entries.length;
  const what =
    count === 0 ? 'nothing' : count === 1 ? `${prevIndex + 1}` : `${prevIndex + 1}..${prevIndex + count}`;
  return `append ${what} after ${prevIndex} (term ${prevTerm}), commit ${commit}, term ${term}`;
}

function describeAppendResponse({ term, rejected, index, hintIndex, hintTerm }: AppendResponse): string {
  return rejected
    ? `append refused after ${index}, try ${hintIndex} (term ${hintTerm}), term ${term}`
    : `appended up to ${index}, term ${term}`;
}
