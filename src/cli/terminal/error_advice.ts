/**
 * Chooses the remedy to print under an error, by its cause and the command. The remedy of the error code
 * (error_guide.ts) is the fallback: it assumes that a client has called a node.
 */
import { type ErrorCode, KvError } from '../../foundation/errors.ts';
import { ERROR_GUIDE } from './error_guide.ts';

/** Applies if all of its conditions hold. Without `advice`, the message is enough. */
interface Rule {
  readonly codes?: readonly ErrorCode[];
  readonly command?: RegExp;
  readonly message?: RegExp;
  readonly advice?: string;
}

const FILE_COMMANDS = /^(audit|backup|certs|check|recover|restore|snapshot)\b/;

/** The first rule that applies wins. */
const RULES: readonly Rule[] = [
  {
    message: /^cannot listen on/,
    command: /^backup/,
    advice: 'Stop the process that has this address, or choose another with --metrics-listen.',
  },
  {
    message: /^cannot listen on/,
    advice:
      'If another process (a node that still runs?) has that address, stop it; or choose others: `kvorum serve` takes --listen and --peer-listen, `kvorum local` takes --base-port.',
  },
  {
    codes: ['CORRUPT'],
    command: /^(?!backup verify)/,
    message: /^(generations|parts)\/\d{8}-/,
    advice:
      '`kvorum backup verify --to PLACE` lists every damaged object; `kvorum backup list` shows other points to restore.',
  },
  // These messages name their own remedy.
  { codes: ['CORRUPT'], message: /"kvorum (restore|recover)\b|audit log/ },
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
    message: /\b(ENOTDIR|ELOOP)\b|\b(ENOENT|EEXIST)\b.*, mkdir /,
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
    message: /^others had it/,
    advice: 'Another client holds it: raise --wait, or leave it out to wait without a limit.',
  },
  {
    codes: ['UNAVAILABLE'],
    message: /audit\.required/,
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
    message: /can't be read/,
    advice: 'Check that the file exists, and that this user may read it.',
  },
  { codes: ['CONFIG_INVALID'], command: /^(?!serve|config|local)/, message: /^(?!.*wrong configuration)/ },
  {
    message: /^the client certificate names/,
    advice:
      'As root, add that user with `kvorum user add NAME --no-password`, and give it a role with `kvorum user grant-role`.',
  },
  {
    message: /refuses the certificate of .*: CERT_(REVOKED|HAS_EXPIRED)/,
    advice: 'The user needs a new certificate: `kvorum certs client NAME` issues one.',
  },
  {
    codes: ['AUTH_FAILED', 'UNAUTHENTICATED'],
    message: /certificate/,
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

/** @param command The command without its arguments, such as `backup verify`. */
export function adviceFor(error: KvError, command: string): string | undefined {
  const { code, message, details, cause } = error;
  if (details['source'] === 'archive')
    return 'Check the place of the archive (--to, --from): that it exists, has room and allows this user.';
  // A client retries until its time is over. The last attempt shows the problem.
  if (code === 'TIMEOUT' && cause instanceof KvError && cause.code !== 'NOT_LEADER')
    return adviceFor(cause, command);
  const rule = RULES.find(
    (one) =>
      (one.codes?.includes(code) ?? true) &&
      (one.command?.test(command) ?? true) &&
      (one.message?.test(message) ?? true),
  );
  return rule === undefined ? ERROR_GUIDE[code].help : rule.advice;
}
