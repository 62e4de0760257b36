/**
 * The meaning of and remedy for each error code, used in CLI messages and docs/reference/errors.md.
 *
 * The remedy under an error is chosen by its cause and the command. The remedy of the error code is the
 * fallback: it assumes that a client has called a node.
 */
import { type ErrorCode, isError, KvError } from '../../foundation/errors.ts';

/** Applies if all of its conditions hold. Without `advice`, the message is enough. */
interface Rule {
  readonly codes?: readonly ErrorCode[];
  readonly command?: RegExp;
  /** Values of `details.reason`. */
  readonly reasons?: readonly string[];
  readonly when?: (error: KvError) => boolean;
  readonly advice?: string;
}

const FILE_COMMANDS = /^(audit|backup|certs|check|recover|restore|snapshot)\b/;

/** The first rule that applies wins. */
const RULES: readonly Rule[] = [
  {
    reasons: ['listenFailed'],
    command: /^backup/,
    advice: 'Stop the process that has this address, or choose another with --metrics-listen.',
  },
  {
    reasons: ['listenFailed'],
    advice:
      'If another process (a node that still runs?) has that address, stop it; or choose others: `kvorum serve` takes --listen and --peer-listen, `kvorum local` takes --base-port.',
  },
  {
    codes: ['CORRUPT'],
    command: /^(?!backup verify)/,
    when: ({ details }) =>
      details['reason'] === 'damagedObject' || /^(generations|parts)\//.test(String(details['file'])),
    advice:
      '`kvorum backup verify --to PLACE` lists every damaged object; `kvorum backup list` shows other points to restore.',
  },
  // These messages name their own remedy.
  { codes: ['CORRUPT'], reasons: ['interrupted', 'foreignAuditLog'] },
  { codes: ['CORRUPT'], command: /^restore/, advice: 'Restore from another snapshot or backup.' },
  {
    codes: ['CORRUPT'],
    command: /^check/,
    advice:
      'In a cluster, replace the node (`kvorum member remove ID`); restore a store of one node from a backup.',
  },
  { codes: ['CORRUPT'], command: /^(audit|backup (?!start)|certs)/ },
  {
    codes: ['STORAGE_FAILED'],
    when: isCausedByBadPath,
    advice:
      'Check the path: a part of it is a file, or a link that leads nowhere, where a directory is needed.',
  },
  {
    codes: ['STORAGE_FAILED', 'NO_SPACE'],
    command: FILE_COMMANDS,
    advice: 'Check the free space and the permissions of the disk, then run the command again.',
  },
  {
    codes: ['TIMEOUT'],
    command: /^(lock|elect)$/,
    reasons: ['lockHeld'],
    advice: 'Another client holds it: raise --wait, or leave it out to wait without a limit.',
  },
  {
    codes: ['UNAVAILABLE'],
    reasons: ['auditRequired'],
    advice: "Make the node's audit directory writable again; the node's log names the cause.",
  },
  {
    codes: ['UNAVAILABLE', 'TIMEOUT'],
    command: /^serve/,
    advice: 'Check that the nodes of --join or --cluster are running, and reachable from this machine.',
  },
  { codes: ['UNAVAILABLE', 'TIMEOUT'], command: /^local/ },
  {
    codes: ['UNAVAILABLE', 'TIMEOUT'],
    command: /^status/,
    advice: 'Is a node running there? --endpoints or KVORUM_ENDPOINTS names the nodes.',
  },
  {
    codes: ['CONFIG_INVALID'],
    reasons: ['unreadableFile'],
    advice: 'Check that the file exists, and that this user may read it.',
  },
  {
    codes: ['CONFIG_INVALID'],
    command: /^(?!serve|config|local)/,
    when: ({ details }) => !('setting' in details),
  },
  {
    reasons: ['unknownCertificateUser'],
    advice:
      'As root, add that user with `kvorum user add NAME --no-password`, and give it a role with `kvorum user grant-role`.',
  },
  {
    reasons: ['certificateRevoked', 'certificateExpired'],
    advice: 'The user needs a new certificate: `kvorum certs client NAME` issues one.',
  },
  {
    reasons: ['certificate'],
    advice: 'Check --cacert, --cert and --key.',
  },
  { codes: ['COMPACTED'], command: /^(compact|hash|backup)/ },
  {
    codes: ['COMPACTED'],
    command: /^restore/,
    advice: 'Name a later point, or restore from a backup with --from.',
  },
  { codes: ['LEASE_NOT_FOUND'], command: /^lease revoke/ },
];

function isCausedByBadPath({ cause }: Error): boolean {
  if (!isError(cause)) return false;
  const { code = '', syscall }: NodeJS.ErrnoException = cause;
  const blocksMkdir = syscall === 'mkdir' && ['ENOENT', 'EEXIST'].includes(code);
  return blocksMkdir || ['ENOTDIR', 'ELOOP'].includes(code) || isCausedByBadPath(cause);
}

/** @param command The command without its arguments, such as `backup verify`. */
export function adviceFor(error: KvError, command: string): string | undefined {
  const { code, details, cause } = error;
  if (details['source'] === 'archive')
    return 'Check the place of the archive (--to, --from): that it exists, has room and allows this user.';
  // A client retries until its time is over. The last attempt shows the problem.
  if (code === 'TIMEOUT' && cause instanceof KvError && cause.code !== 'NOT_LEADER')
    return adviceFor(cause, command);
  const rule = RULES.find(
    (one) =>
      (one.codes?.includes(code) ?? true) &&
      (one.command?.test(command) ?? true) &&
      (one.reasons?.includes(String(details['reason'])) ?? true) &&
      (one.when?.(error) ?? true),
  );
  return rule === undefined ? ERROR_GUIDE[code].help : rule.advice;
}

interface ErrorAdvice {
  readonly means: string;
  /** The suggested remedy. Omitted if the error message is enough. */
  readonly help?: string;
  /** A write that fails with this code may still have been applied. */
  readonly unsure?: true;
}

export const ERROR_GUIDE: Readonly<Record<ErrorCode, ErrorAdvice>> = {
  INTERNAL: {
    means: 'A fault in Kvorum.',
    help: 'Please report it, with the message and the log of the node.',
    unsure: true,
  },
  INVALID_ARGUMENT: { means: 'The call is wrong; the message names the argument and what is allowed.' },
  KEY_TOO_LARGE: { means: 'A key is longer than `limits.maxKeyBytes`.' },
  VALUE_TOO_LARGE: {
    means: 'A value is longer than `limits.maxValueBytes`.',
    help: 'Cut it into several keys, or raise the limit if it is below 8 MiB.',
  },
  REQUEST_TOO_LARGE: {
    means:
      'A batch or transaction is larger than `limits.maxCommandBytes`, or an answer than `node.maxRangeBytes`.',
    help: 'Use several calls, or `scan`, which has no bound.',
  },
  CONDITION_FAILED: { means: 'The `ifAbsent` or `ifRevision` of a write did not hold. Nothing was written.' },
  CONFLICT: {
    means: 'Other writes changed what a transaction read, in each of its attempts. Nothing was written.',
    help: 'Read fewer keys, or raise `maxAttempts`.',
  },
  UNIQUE_VIOLATION: { means: 'Another record of the collection has this value in a unique index.' },
  SCHEMA_VIOLATION: { means: "A value does not match the collection's schema." },
  STALE: { means: 'A local copy was last confirmed to be current more than `maxStaleMs` ago.' },
  JOB_LOST: { means: 'The job was claimed again after its visibility timeout, or is already finished.' },
  DUPLICATE_KEY: { means: 'A batch or transaction writes one key twice.' },
  COMPACTED: {
    means: 'That revision is no longer kept.',
    help: 'Leave --revision or --from out, or give a later one.',
  },
  FUTURE_REVISION: { means: 'The store has not come to that revision yet.' },
  NOT_LEADER: { means: 'Another node leads by now.', help: 'Clients find it by themselves: try again.' },
  NO_LEADER: {
    means: 'No majority of the voters can be reached.',
    help: 'A cluster needs a majority of its voters: `kvorum status` shows which nodes answer.',
  },
  TIMEOUT: {
    means: 'No answer in time.',
    help: 'The nodes may be busy, or cut off from each other: `kvorum status` shows them; --timeout gives a call longer.',
    unsure: true,
  },
  CANCELLED: { means: 'The signal of the call was aborted.', unsure: true },
  UNAVAILABLE: {
    means: 'No node could be reached, or it stopped meanwhile.',
    help: 'Is a node running there? `kvorum status` shows the cluster; --endpoints or KVORUM_ENDPOINTS names its nodes.',
    unsure: true,
  },
  OVERLOADED: {
    means: 'More work is waiting than `node.maxPendingBytes` allows.',
    help: 'The cluster has more work than it takes on: try again, or slower.',
  },
  NO_SPACE: {
    means: 'The disk of the node is full. Reads and deletes go on.',
    help: 'Make room on the disk: writes go on by themselves then.',
    unsure: true,
  },
  CORRUPT: {
    means: 'A file does not hold what was written; the message names file and offset.',
    help: '`kvorum check DIRECTORY` lists every damage of a stopped node. In a cluster a node that does not start is replaced: `kvorum member remove ID`, then let it join again with an empty directory. A store of one node needs a copy from before: `kvorum restore` makes a directory of a snapshot.',
  },
  LOCKED: {
    means: 'Another process has the data directory open.',
    help: 'Stop it first, or use another directory.',
  },
  CONFIG_INVALID: {
    means: 'A setting is wrong; the message names it, its place, and what is allowed.',
    help: '`kvorum serve --help` shows the options, `kvorum config docs` all settings.',
  },
  PROTOCOL: {
    means: 'What answered does not speak the protocol of Kvorum, or a message was damaged on its way.',
    help: 'Look at the addresses: the port of clients is 7400 by default, that of other nodes 7401.',
    unsure: true,
  },
  FRAME_TOO_LARGE: {
    means: 'A message is larger than `server.maxFrameBytes`.',
    help: 'Ask for less at once.',
    unsure: true,
  },
  UNSUPPORTED_VERSION: {
    means: 'A file was written by a later release. Nothing of it was changed.',
    help: 'Start the release that the message names.',
  },
  SESSION_EXPIRED: {
    means: 'The nodes have forgotten this client, so they cannot tell whether a repeated write is one.',
    help: 'Read before you write again.',
    unsure: true,
  },
  CLOSED: { means: 'The store was closed before.', unsure: true },
  MEMBER_NOT_FOUND: { means: 'The cluster has no such member.', help: '`kvorum member list` shows them.' },
  MEMBER_EXISTS: { means: 'A member with this address is there.', help: '`kvorum member list` shows it.' },
  MEMBERSHIP_CHANGE_IN_PROGRESS: { means: 'One change of the members at a time.', help: 'Try again.' },
  LEARNER_NOT_READY: {
    means: 'The learner has not caught up, so it cannot become a voter yet.',
    help: 'Try again in a while.',
  },
  CLUSTER_MISMATCH: {
    means:
      'A node belongs to another cluster, or the cluster was restored, bootstrapped again or rolled back since the client connected.',
    help: 'Check --endpoints and the data directories. After a restore, connect again.',
  },
  STORAGE_FAILED: {
    means: 'The disk refused what the node needs; the message names the file. The node has ended.',
    help: 'Look at the disk (dmesg, free space), then start the node again: it recovers from its log.',
    unsure: true,
  },
  TREE_UNAVAILABLE: {
    means: '`storage.tree` is `rocksdb`, and that package is not installed.',
    help: 'npm install level-rocksdb',
  },
  UNSUPPORTED: { means: 'That cannot be done here; the message says why.' },
  NOT_FOUND: { means: 'What was asked for is not there.' },
  REMOVED: {
    means: 'This node was removed from its cluster.',
    help: 'Let it join again with an empty directory.',
  },
  LEASE_NOT_FOUND: { means: 'The lease has ended, or there never was one.', help: 'Grant another.' },
  LEASE_EXISTS: { means: 'A lease with this id is there.' },
  LEASE_TTL_TOO_LARGE: { means: 'The time to live is too long.' },
  LEASE_FULL: { means: 'The lease has `limits.maxLeaseKeys` keys already.' },
  LEASE_EXPIRED: {
    means: 'The lease under a lock or an election has ended, or may have by now.',
    help: 'Another may have it by now: what was begun under it needs its fence to be checked.',
  },
  NOT_ELECTED: { means: 'Only who leads an election can proclaim or resign.' },
  UNAUTHENTICATED: { means: 'The token is not valid, or has expired.', help: 'Sign in again.' },
  PERMISSION_DENIED: {
    means: 'The user may not do that.',
    help: '`kvorum role grant` gives rights to ranges of keys, and with --action to parts of the administration.',
  },
  ROOT_USER_NOT_FOUND: {
    means: 'Rights cannot be enforced without a user root.',
    help: 'First: kvorum user add root --password-stdin; kvorum user grant-role root root',
  },
  ROOT_ROLE_NOT_GRANTED: {
    means: 'The user root does not have the role root.',
    help: 'First: kvorum user grant-role root root',
  },
  USER_EXISTS: { means: 'A user of this name is there.' },
  USER_EMPTY: {
    means: 'Rights are enforced, and the call names nobody.',
    help: 'Name yourself with --user and --password-file, or with KVORUM_USER and KVORUM_PASSWORD.',
  },
  USER_NOT_FOUND: { means: 'There is no such user.' },
  ROLE_EXISTS: { means: 'A role of this name is there.' },
  ROLE_EMPTY: { means: 'A role needs a name.' },
  ROLE_NOT_FOUND: { means: 'There is no such role.' },
  ROLE_NOT_GRANTED: { means: 'The user does not have that role.' },
  PERMISSION_NOT_GRANTED: { means: 'The role does not have that right.' },
  AUTH_FAILED: {
    means: 'The name, the password or a certificate is wrong; the message says which.',
    help: 'Check --user and --password-file, or KVORUM_USER and KVORUM_PASSWORD; over TLS --cacert, --cert and --key.',
  },
  AUTH_NOT_ENABLED: { means: 'Rights are not enforced here.', help: '`kvorum auth enable` begins it.' },
  AUTH_STALE: { means: 'Users or rights have changed during the call.', help: 'Try again.' },
  KEY_NOT_FOUND: { means: 'The key that the call needs is not there.' },
  TOO_MANY_OPERATIONS: {
    means: 'More operations than `limits.maxTxnOperations`.',
    help: 'Use several calls.',
  },
  TXN_TOO_DEEP: { means: 'More transactions within each other than `limits.maxTxnDepth`.' },
  INVALID_AUTH_MANAGEMENT: {
    means: 'The change would lock out those who manage rights, or a grant names a range that holds no key.',
  },
  ALARM_NO_SPACE: {
    means: 'The alarm NOSPACE is active. Only deletes and compaction are taken until somebody clears it.',
    help: 'Make room, then: kvorum alarm clear nospace',
  },
  ALARM_CORRUPT: {
    means:
      'The alarm CORRUPT is active: members do not hold the same. Nothing is written until somebody clears it.',
    help: '`kvorum hash` shows which member differs: replace it, then: kvorum alarm clear corrupt',
  },
  QUOTA_EXCEEDED: {
    means: 'The range of keys is full by its quota.',
    help: 'Delete something, or `kvorum quota set` a larger one.',
  },
  RATE_LIMITED: {
    means: 'More requests a second than a quota or a limit allows, or too many failed logins.',
    help: 'Wait a moment, then try again.',
  },
  MEMBER_STATE_LOST: {
    means:
      'A data directory does not hold what this member has promised: it was emptied or copied back from a backup, or it differs from the majority.',
    help: 'Remove the member (`kvorum member remove ID`), then let it join with an empty directory (`--join`).',
  },
};
