/**
 * Reads the address of another store, and its credentials, from `--from` and the flags that go with it.
 *
 * Invariant: no message quotes the given URL, because a malformed one hides where its password ends.
 */
import type { SecureContextOptions } from 'node:tls';
import { invalidArgument } from '../../foundation/errors.ts';
import { readSecretFile } from '../../foundation/process/private_file.ts';
import { readTlsFiles } from '../../security/tls/tls_files.ts';

export interface SourceFlags {
  readonly fromUser?: string;
  readonly fromPasswordFile?: string;
  readonly fromCacert?: string;
  readonly fromCert?: string;
  readonly fromKey?: string;
}

interface UrlForm {
  /** The scheme without TLS. */
  readonly scheme: string;
  readonly defaultPort: number;
  readonly hasDatabase: boolean;
}

interface SourceAddress {
  /** An IPv6 address is in brackets. */
  readonly host: string;
  readonly port: number;
  readonly database: number;
  readonly user: string | undefined;
  readonly password: string | undefined;
  /** Undefined for a connection without TLS. */
  readonly tls: SecureContextOptions | undefined;
}

const URL_FORM =
  /^\w+:\/\/(?:([^:/]*)(?::([^/]*))?@)?([\w.-]+|\[[\da-f:.]+\])(?::(\d{1,5}))?(?:\/(\d{0,9}))?$/i;

/** @throws KvError INVALID_ARGUMENT, CONFIG_INVALID */
export function parseSourceUrl(url: string, flags: SourceFlags, form: UrlForm): SourceAddress {
  const { scheme, defaultPort, hasDatabase } = form;
  const { fromUser, fromPasswordFile, fromCacert: caFile, fromCert: certFile, fromKey: keyFile } = flags;
  const [, user, password, host, port = defaultPort, database] = URL_FORM.exec(url) ?? [];
  if (host === undefined || Number(port) > 65_535 || (database && !hasDatabase))
    throw invalidArgument(
      `--from is malformed, allowed: ${scheme}://HOST[:PORT]${hasDatabase ? '[/DATABASE]' : ''}, or ${scheme}s:// for TLS`,
    );
  if (user && fromUser !== undefined) throw invalidArgument('--from names a user: omit --from-user');
  if (fromUser?.includes(':'))
    throw invalidArgument('--from-user takes only a name: give the password with --from-password-file');
  if (password && fromPasswordFile !== undefined)
    throw invalidArgument('--from includes a password: omit --from-password-file');
  const isSecure = /^(redis|valkey|etcd)s:/i.test(url);
  if (!isSecure && (caFile ?? certFile ?? keyFile) !== undefined)
    throw invalidArgument(`--from-cacert, --from-cert and --from-key need TLS: use ${scheme}s://`);
  if ((certFile === undefined) !== (keyFile === undefined))
    throw invalidArgument('give --from-cert and --from-key together');
  return {
    host,
    port: Number(port),
    database: Number(database ?? 0),
    user: decoded(user) ?? fromUser,
    password:
      decoded(password) ?? (fromPasswordFile === undefined ? undefined : readSecretFile(fromPasswordFile)),
    // Other stores may lack TLS 1.3, which Kvorum's own connections require.
    tls: isSecure
      ? { ...readTlsFiles({ caFile, certFile, keyFile }).options, minVersion: 'TLSv1.2' }
      : undefined,
  };
}

function decoded(part: string | undefined): string | undefined {
  try {
    return part ? decodeURIComponent(part) : undefined;
  } catch {
    throw invalidArgument('--from has a stray % in its user or password: write it as %25');
  }
}
