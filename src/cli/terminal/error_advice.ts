/**
 * The meaning of and remedy for each error code, used in CLI messages and docs/reference/errors.md.
 *
 * The remedy under an error is chosen by its cause and the command. The remedy of the error code is the
 * fallback: it assumes that a client has called a node.
 */

import { type ErrorCode, isError, KvError } from '../../foundation/errors.ts';
import { fieldsOf } from '../../foundation/is_object.ts';

/** Applies if all of its conditions hold. Without `advice`, the message is enough. */
interface Rule {
  readonly codes?: readonly ErrorCode[];
  readonly command?: RegExp;
  /** Values of `details.reason`. */
  readonly reasons?: readonly string[];
  readonly when?: (error: KvError) => boolean;
  readonly advice?: string;
}

const FILE_COMMANDS = /^(audit|backup|certs|check|export|recover|restore|snapshot)\b/;

/** The first rule that applies wins. */
const RULES: readonly Rule[] = [
  {
    reasons: ['listenFailed'],
    when: ({ cause }) => /^(EADDRNOTAVAIL|ENOTFOUND|EAI_)/.test(String(fieldsOf(cause)['code'])),
    advice: 'This machine has no such address: listen on one of its own, or on 0.0.0.0 for all of them.',
  },
  {
    reasons: ['listenFailed'],
    when: ({ cause }) => fieldsOf(cause)['code'] === 'EACCES',
    advice: 'This user may not listen on that port: choose another, from 1024 up.',
  },
  {
    reasons: ['listenFailed'],
    command: /^backup/,
    advice: 'Stop the process that uses this address, or choose another with --metrics-listen.',
  },
  {
    reasons: ['listenFailed'],
    advice:
      'Stop the process that uses this address (perhaps another node), or choose other addresses: `kvorum serve` takes --listen and --peer-listen, `kvorum local` takes --base-port.',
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
  { when: ({ message }) => message.includes('ask for a stale snapshot') },
  { reasons: ['etcd'] },
  { codes: ['CORRUPT'], reasons: ['interrupted', 'foreignAuditLog'] },
  { codes: ['CORRUPT'], command: /^restore/, advice: 'Restore from another snapshot or backup.' },
  {
    codes: ['CORRUPT'],
    command: /^check/,
    advice:
      'In a cluster, replace the node (`kvorum member remove ID`); restore a single-node store from a backup.',
  },
  { codes: ['CORRUPT'], command: /^(audit|backup (?!start)|certs)/ },
  {
    codes: ['STORAGE_FAILED'],
    when: isCausedByBadPath,
    advice: 'Check the path: one of its components is a file or a dangling symlink, not a directory.',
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
    advice: 'Another client holds it: raise --wait, or omit it to wait indefinitely.',
  },
  // The message has the remedy, and the usual advice is about Kvorum's nodes.
  { when: ({ details }) => details['source'] === 'redis' },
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
    advice: 'Is a node running there? Set the node addresses with --endpoints or KVORUM_ENDPOINTS.',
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
    when: ({ message }) => message.includes('pass raw: true'),
    advice: '`kvorum put` and `del` keep the indexes of a record; `kvorum txn --raw` bypasses them.',
  },
  {
    when: ({ message }) => message.includes('over TLS only: connect'),
    advice: 'Pass --certs-dir or --cacert.',
  },
  // This refusal names its own remedy.
  { reasons: ['protectedMode'] },
  {
    reasons: ['certificate'],
    advice: 'Check --cacert, --cert and --key.',
  },
  {
    codes: ['COMPACTED'],
    command: /^export/,
    advice:
      'The export took longer than the store keeps its history: export by --prefix, or raise `node.historyHours`.',
  },
  { codes: ['COMPACTED'], command: /^(compact|hash|backup)/ },
  {
    codes: ['COMPACTED'],
    command: /^restore/,
    advice: 'Choose a later restore point, or restore from a backup with --from.',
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
    return 'Check that the backup location (--to, --from) exists, has free space and is accessible to this user.';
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
    means: 'An internal error: a bug in Kvorum.',
    help: 'Please report it, with the message and the log of the node.',
    unsure: true,
  },
  INVALID_ARGUMENT: { means: 'An argument is invalid; the message names it and the allowed values.' },
  KEY_TOO_LARGE: { means: 'A key is longer than `limits.maxKeyBytes`.' },
  VALUE_TOO_LARGE: {
    means: 'A value is longer than `limits.maxValueBytes`.',
    help: 'Split it across several keys, or raise the limit if it is below 8 MiB.',
  },
  REQUEST_TOO_LARGE: {
    means:
      'A write or its result exceeds `limits.maxCommandBytes`, its reads exceed `limits.maxVisitedKeys` or `limits.maxReadBytes`, or a range or the previous values in a watch exceed `node.maxRangeBytes`.',
    help: 'Use several calls, or `scan`, which has no size limit.',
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
    means: 'The requested revision has been compacted.',
    help: 'Omit --revision or --from, or specify a later revision.',
  },
  FUTURE_REVISION: { means: 'The requested revision is greater than the current revision.' },
  NOT_LEADER: {
    means: 'This node is not the leader.',
    help: 'Retry: clients find the new leader automatically.',
  },
  NO_LEADER: {
    means: 'The cluster has no leader: a majority of the voters is unreachable.',
    help: 'A cluster needs a majority of its voters: `kvorum status` shows which nodes answer.',
  },
  TIMEOUT: {
    means: 'The request timed out.',
    help: 'The nodes may be overloaded or partitioned: check `kvorum status`, or raise --timeout.',
    unsure: true,
  },
  CANCELLED: { means: 'The call was cancelled through its AbortSignal.', unsure: true },
  UNAVAILABLE: {
    means: 'No node is reachable, or the node stopped during the call.',
    help: 'Is a node running there? Check `kvorum status`, and set the node addresses with --endpoints or KVORUM_ENDPOINTS.',
    unsure: true,
  },
  OVERLOADED: {
    means: 'A limit on pending work is reached, such as `node.maxPendingBytes`.',
    help: 'The cluster is overloaded: retry later, or reduce the request rate.',
  },
  NO_SPACE: {
    means: "The node's disk is full. Reads and deletes still work.",
    help: 'Free disk space: writes then resume automatically.',
    unsure: true,
  },
  CORRUPT: {
    means: 'A file is corrupt; the message names the file and offset.',
    help: '`kvorum check DIRECTORY` lists all corruption on a stopped node. In a cluster, replace a node that does not start: run `kvorum member remove ID`, then rejoin it with an empty directory. On a single node, `kvorum check --salvage DIRECTORY` keeps all that is intact, and `kvorum restore` restores a backup.',
  },
  LOCKED: {
    means: 'Another process has the data directory open.',
    help: 'Stop it first, or use another directory. Programs can share a directory if each opens it with `shared: true`.',
  },
  CONFIG_INVALID: {
    means: 'A setting is invalid; the message names it, its source and the allowed values.',
    help: '`kvorum serve --help` shows the options, `kvorum config docs` all settings.',
  },
  PROTOCOL: {
    means: "The other end does not speak Kvorum's protocol, or a message was corrupted in transit.",
    help: 'Check the addresses: by default the client port is 7400 and the peer port is 7401.',
    unsure: true,
  },
  FRAME_TOO_LARGE: {
    means: 'A message is larger than `server.maxFrameBytes`.',
    help: 'Send or request less data per call.',
    unsure: true,
  },
  UNSUPPORTED_VERSION: {
    means: 'A file, a peer or a cluster needs a later release. No file was modified.',
    help: 'Start the release that the message names.',
  },
  SESSION_EXPIRED: {
    means: "The client's session has expired, so the cluster cannot deduplicate a retried write.",
    help: 'Check whether the write took effect before you retry it.',
    unsure: true,
  },
  CLOSED: { means: 'The store is closed.', unsure: true },
  MEMBER_NOT_FOUND: { means: 'The cluster has no such member.', help: '`kvorum member list` shows them.' },
  MEMBER_EXISTS: {
    means: 'A member with this address already exists.',
    help: '`kvorum member list` shows it.',
  },
  MEMBERSHIP_CHANGE_IN_PROGRESS: { means: 'Another membership change is in progress.', help: 'Try again.' },
  MEMBER_UNAVAILABLE: {
    means:
      'A removal or a leadership transfer depends on a member that is down or lags. Nothing was changed.',
    help: '`kvorum status` shows which members respond. `kvorum member remove --force` skips the check.',
  },
  LEARNER_NOT_READY: {
    means: 'The learner has not caught up, so it cannot become a voter yet.',
    help: 'Try again in a while.',
  },
  CLUSTER_MISMATCH: {
    means:
      'A node belongs to another cluster, or the cluster was restored, bootstrapped again or rolled back since the client connected.',
    help: 'Check --endpoints and the data directories. After a restore, reconnect.',
  },
  STORAGE_FAILED: {
    means: 'A disk operation failed and the node has stopped; the message names the file.',
    help: 'Check the disk (dmesg, free space), then restart the node: it recovers from its log.',
    unsure: true,
  },
  TREE_UNAVAILABLE: {
    means:
      '`level-rocksdb` does not load and the directory was not converted, or its storage backend was removed.',
    help: 'Try again, or start the store without that package to convert it.',
  },
  UNSUPPORTED: { means: 'The operation is not supported; the message says why.' },
  NOT_FOUND: { means: 'The requested resource does not exist.' },
  REMOVED: {
    means: 'This node was removed from its cluster.',
    help: 'Rejoin it with an empty data directory.',
  },
  LEASE_NOT_FOUND: {
    means: 'The lease has expired, was revoked or never existed.',
    help: 'Grant a new lease.',
  },
  LEASE_EXISTS: { means: 'A lease with this id already exists.' },
  LEASE_TTL_TOO_LARGE: { means: 'The time to live is too long.' },
  LEASE_FULL: { means: 'The lease has `limits.maxLeaseKeys` keys already.' },
  LEASE_EXPIRED: {
    means: 'The lease of a lock or an election has expired, or may have.',
    help: 'Another client may hold it now: guard work started under it with the fencing token.',
  },
  NOT_ELECTED: { means: 'Only the leader of an election can proclaim or resign.' },
  UNAUTHENTICATED: { means: 'The token is not valid, or has expired.', help: 'Sign in again.' },
  PERMISSION_DENIED: {
    means: 'The user lacks permission for this operation.',
    help: 'Use `kvorum role grant` to grant access to a key range or, with --action, to admin actions.',
  },
  ROOT_USER_NOT_FOUND: {
    means: 'Authentication cannot be enabled without the user root.',
    help: 'First: kvorum user add root --password-stdin; kvorum user grant-role root root',
  },
  ROOT_ROLE_NOT_GRANTED: {
    means: 'The user root does not have the role root.',
    help: 'First: kvorum user grant-role root root',
  },
  USER_EXISTS: { means: 'A user with this name already exists.' },
  USER_EMPTY: {
    means: 'Authentication is enabled, but the request has no user.',
    help: 'Log in with --user and --password-file, or with KVORUM_USER and KVORUM_PASSWORD.',
  },
  USER_NOT_FOUND: { means: 'There is no such user.' },
  ROLE_EXISTS: { means: 'A role with this name already exists.' },
  ROLE_EMPTY: { means: 'The role name is empty.' },
  ROLE_NOT_FOUND: { means: 'There is no such role.' },
  ROLE_NOT_GRANTED: { means: 'The user does not have that role.' },
  PERMISSION_NOT_GRANTED: { means: 'The role does not have that permission.' },
  AUTH_FAILED: {
    means: 'The name, the password or a certificate is wrong; the message says which.',
    help: 'Check --user and --password-file, or KVORUM_USER and KVORUM_PASSWORD; over TLS --cacert, --cert and --key.',
  },
  AUTH_NOT_ENABLED: { means: 'Authentication is not enabled.', help: 'Enable it with `kvorum auth enable`.' },
  AUTH_STALE: { means: 'Users or permissions changed during the call.', help: 'Try again.' },
  KEY_NOT_FOUND: { means: 'The operation requires a key that does not exist.' },
  TOO_MANY_OPERATIONS: {
    means: 'A transaction has more operations than `limits.maxTxnOperations`.',
    help: 'Use several calls.',
  },
  TXN_TOO_DEEP: { means: 'Transactions are nested deeper than `limits.maxTxnDepth`.' },
  INVALID_AUTH_MANAGEMENT: {
    means: 'The change would lock out the root user, or a grant has an empty key range.',
  },
  ALARM_NO_SPACE: {
    means: 'The NOSPACE alarm is active. Only deletes and compaction are accepted until it is cleared.',
    help: 'Free disk space, then run: kvorum alarm clear nospace',
  },
  ALARM_CORRUPT: {
    means: "The CORRUPT alarm is active: the members' data differs. Writes are rejected until it is cleared.",
    help: '`kvorum hash` shows which member differs: replace it, then: kvorum alarm clear corrupt',
  },
  IMPORT_UNFINISHED: {
    means: 'An import from etcd has begun, and the cluster accepts no writes until it is finished.',
    help: 'Let `kvorum import --from etcd://...` end, or run it again. If etcd is gone: kvorum import --finish',
  },
  IMPORT_FAILED: { means: 'An import from etcd cannot begin or continue; the message says why.' },
  QUOTA_EXCEEDED: {
    means: 'The write would exceed the quota of a key prefix, or a mirror its size limit.',
    help: 'Delete keys, or raise the quota with `kvorum quota set`.',
  },
  RATE_LIMITED: {
    means: 'The request rate exceeds a quota or a rate limit, or too many logins have failed.',
    help: 'Wait a moment, then try again.',
  },
  MEMBER_STATE_LOST: {
    means:
      'The data directory lacks state that this member acknowledged: it was wiped or restored from a copy, or it differs from the majority.',
    help: 'Remove the member (`kvorum member remove ID`), then let it join with an empty directory (`--join`).',
  },
};
