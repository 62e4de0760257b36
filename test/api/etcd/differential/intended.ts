/**
 * The table of all deliberate differences between Kvorum and etcd. Each row also appears in
 * docs/reference/etcd.md. Any other difference is a bug.
 */
import { CODE } from '../../../../src/api/etcd/status.ts';
import type { ApiRequest, ApiResponse, Plain } from './asks.ts';
import type { EtcdRelease } from './servers.ts';

export interface IntendedDifference {
  readonly what: string;
  /** The release that differs, if Kvorum agrees with the other. */
  readonly only?: EtcdRelease;
  /** True if the stores' contents differ afterwards, which ends the run. */
  readonly diverges: boolean;
  applies(ask: ApiRequest, ours: ApiResponse, theirs: ApiResponse): boolean;
}

const failedWith = (answer: ApiResponse, text: string): boolean =>
  'text' in answer && answer.text.includes(text);
const isUnauthenticated = (answer: ApiResponse): boolean =>
  failedWith(answer, 'user name is empty') || failedWith(answer, 'invalid auth token');
const isDenied = (answer: ApiResponse): boolean =>
  isUnauthenticated(answer) || failedWith(answer, 'permission denied');
const succeeded = (answer: ApiResponse): boolean => 'message' in answer;

const reasonOf = (answer: ApiResponse): string =>
  'message' in answer && typeof answer.message === 'object' && 'cancel_reason' in answer.message
    ? String(answer.message['cancel_reason'])
    : '';

/** Returns true if any field of a message, at any depth, satisfies `test`. */
function someField(plain: Plain, test: (name: string, value: Plain) => boolean): boolean {
  if (typeof plain !== 'object') return false;
  return Object.entries(plain).some(([name, value]) => test(name, value) || someField(value, test));
}

export const INTENDED_DIFFERENCES: readonly IntendedDifference[] = [
  {
    what: 'a sort order or target that does not exist is refused',
    diverges: true,
    applies: ({ message }, ours) =>
      failedWith(ours, 'invalid sort option') &&
      someField(message, (name, value) => name.startsWith('sort_') && Number(value) > 4),
  },
  {
    what: 'an unknown target or result of a compare is refused',
    diverges: true,
    applies: ({ call }, ours) =>
      call === 'KV/Txn' && failedWith(ours, 'unknown target or result of a compare'),
  },
  {
    what: 'a put that meets the delete of a later nested transaction, or of all keys from one on, is refused',
    diverges: true,
    applies: ({ message }, ours) =>
      failedWith(ours, 'duplicate key given in txn request') &&
      someField(message, (name, value) => name === 'request_txn' || (name === 'range_end' && value === '\0')),
  },
  {
    what: 'a right to an empty range or from an empty key is refused, as by etcd 3.5',
    only: '3.4',
    diverges: true,
    applies: ({ call }, ours) =>
      call === 'Auth/RoleGrantPermission' && failedWith(ours, 'invalid auth management'),
  },
  {
    what: 'leases are for users: granted and revoked by them',
    diverges: true,
    applies: ({ call }, ours, theirs) =>
      (call === 'Lease/LeaseGrant' || call === 'Lease/LeaseRevoke') &&
      isUnauthenticated(ours) &&
      !('text' in theirs && theirs.code === CODE.PERMISSION_DENIED),
  },
  {
    what: 'leases are for users: kept alive and looked at by them, with their keys by who may read those',
    diverges: false,
    applies: ({ call }, ours) =>
      (/^Lease.(LeaseKeepAlive|LeaseTimeToLive|LeaseLeases)$/.test(call) && isUnauthenticated(ours)) ||
      (/^Lease.(LeaseKeepAlive|LeaseTimeToLive|LeaseLeases)$/.test(call) &&
        failedWith(ours, 'permission denied')),
  },
  {
    what: 'who may not do it hears that before what else is wrong with it',
    diverges: false,
    applies: (_ask, ours, theirs) => isDenied(ours) && 'text' in theirs && !isDenied(theirs),
  },
  {
    what: 'a watch without user or with a wrong token is told so, as by etcd 3.5',
    only: '3.4',
    diverges: false,
    applies: ({ call }, ours, theirs) =>
      call === 'Watch/Watch' &&
      /desc = etcdserver: (user name is empty|invalid auth token)/.test(reasonOf(ours)) &&
      reasonOf(theirs).endsWith('desc = etcdserver: permission denied'),
  },
  {
    what: 'a watch of all keys from one on needs the right to all of them',
    diverges: true,
    applies: ({ call, message }, ours, theirs) =>
      call === 'Watch/Watch' &&
      reasonOf(ours).endsWith('desc = etcdserver: permission denied') &&
      reasonOf(theirs) === '' &&
      someField(message, (name, value) => name === 'range_end' && value === '\0'),
  },
  {
    what: 'rights are asked for in nested transactions, too',
    diverges: true,
    applies: ({ message }, ours, theirs) =>
      isDenied(ours) && succeeded(theirs) && someField(message, (name) => name === 'request_txn'),
  },
  {
    what: 'a negative revision means the newest one, in transactions, too',
    diverges: true,
    applies: ({ call, message }, ours, theirs) =>
      call === 'KV/Txn' &&
      // A later range in the transaction may fail for a different reason.
      (succeeded(ours) || failedWith(ours, 'required revision is a future revision')) &&
      failedWith(theirs, 'required revision has been compacted') &&
      someField(message, (name, value) => name === 'revision' && Number(value) < 0),
  },
  {
    what: 'who is nobody may not even ask nothing: a transaction without operations',
    diverges: false,
    applies: ({ call }, ours, theirs) =>
      call === 'KV/Txn' &&
      isUnauthenticated(ours) &&
      succeeded(theirs) &&
      !JSON.stringify(theirs).includes('responses'),
  },
  {
    what: "that a user has no password is nobody's business",
    diverges: false,
    applies: (_ask, ours, theirs) =>
      failedWith(ours, 'authentication failed, invalid user ID or password') &&
      failedWith(theirs, 'password was given for no password user'),
  },
  {
    what: 'which is said of an alarm and of what else is wrong with a write',
    diverges: false,
    applies: ({ call }, ours, theirs) =>
      (failedWith(ours, 'database space exceeded') && 'text' in theirs && theirs.code !== CODE.UNAVAILABLE) ||
      (call === 'Lease/LeaseGrant' &&
        failedWith(ours, 'too large lease TTL') &&
        failedWith(theirs, 'database space exceeded')),
  },
  {
    what: 'the compacted revision itself can be hashed, as it can be read',
    diverges: false,
    applies: ({ call }, ours, theirs) =>
      call === 'Maintenance/HashKV' &&
      succeeded(ours) &&
      failedWith(theirs, 'required revision has been compacted'),
  },
  {
    what: 'the hash of the compacted revision names that revision, not the compaction before it',
    only: '3.5',
    diverges: false,
    applies: ({ call, message }, ours, theirs) =>
      call === 'Maintenance/HashKV' &&
      'message' in ours &&
      succeeded(theirs) &&
      someField(ours.message, (name, value) => name === 'compact_revision' && value === message['revision']),
  },
  {
    what: 'anyone may ask whether authentication is enabled',
    only: '3.5',
    diverges: false,
    applies: ({ call }, ours, theirs) => call === 'Auth/AuthStatus' && succeeded(ours) && isDenied(theirs),
  },
  {
    what: 'compaction needs the role root',
    diverges: true,
    applies: ({ call }, ours, theirs) => call === 'KV/Compact' && isDenied(ours) && succeeded(theirs),
  },
  {
    what: 'the id of a watch that a compaction has ended is free again',
    diverges: true,
    applies: ({ call }, ours, theirs) =>
      call === 'Watch/Watch' &&
      succeeded(ours) &&
      reasonOf(ours) === '' &&
      reasonOf(theirs).includes('duplicate watch ID'),
  },
];
