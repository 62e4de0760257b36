/**
 * The members that a node names in `details.knownMembers` when it cannot get the list from a leader.
 *
 *     knownMembers := ID "=" HOST:PORT { "," ID "=" HOST:PORT }
 */
import { KvError } from '../foundation/errors.ts';
import type { MemberInfo } from '../wire/messages/messages.ts';

type MemberHint = Pick<MemberInfo, 'id' | 'clientAddress'>;

export function withMemberHints(cause: KvError, members: readonly MemberHint[]): KvError {
  const knownMembers = members.map(({ id, clientAddress }) => `${id}=${clientAddress}`).join();
  return new KvError(cause.code, cause.message, { cause, details: { ...cause.details, knownMembers } });
}

export function memberHintsOf({ knownMembers = '' }: KvError['details']): MemberHint[] {
  return String(knownMembers)
    .split(',')
    .flatMap((hint) => {
      const match = /^(\d+)=(\S+:\d+)$/.exec(hint);
      return match === null ? [] : { id: Number(match[1]), clientAddress: match[2]! };
    });
}
