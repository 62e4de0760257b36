/** NATS connection settings and their translation into the client library's options. */
import { readFileSync } from 'node:fs';
import type { NodeConnectionOptions, TlsOptions } from '@nats-io/transport-node';
import { KvError } from '../errors.ts';
import { readSecretFile } from '../foundation/secret_file.ts';
import { decodeTextFile } from '../foundation/text_file.ts';
import { type ServerCredentials, splitServers } from './server_url.ts';

export interface NatsOptions {
  /**
   * Seed servers, as HOST:PORT or URL. The rest of the NATS cluster is discovered from them. A URL may
   * include credentials: nats://USER:PASSWORD@HOST.
   */
  readonly servers: readonly string[];
  readonly user?: string | undefined;
  readonly password?: string | undefined;
  /** File containing the password. Read again for each connection. */
  readonly passwordFile?: string | undefined;
  readonly token?: string | undefined;
  readonly tokenFile?: string | undefined;
  /** File with the seed of an nkey. */
  readonly nkeyFile?: string | undefined;
  /** File with a user's JWT and seed, as `nsc` writes it. */
  readonly credentialsFile?: string | undefined;
  /** Certificate authorities that the server's certificate is checked against. */
  readonly tlsCaFile?: string | undefined;
  /** Files containing the client certificate and its private key. */
  readonly tlsCertFile?: string | undefined;
  readonly tlsKeyFile?: string | undefined;
}

export type Library = typeof import('@nats-io/transport-node');

/** A dead server is detected after three intervals. */
const PING_INTERVAL_MS = 2_000;
const CONNECT_TIMEOUT_MS = 3_000;
const RECONNECT_PAUSE_MS = 100;
const RECONNECT_JITTER_MS = 150;

/** @throws KvError CONFIG_INVALID for a file that can't be read */
export function connectionOptions(
  { credsAuthenticator, nkeyAuthenticator }: Library,
  options: NatsOptions,
  name: string,
): NodeConnectionOptions {
  const { nkeyFile, credentialsFile } = options;
  const { servers, credentials } = splitServers(options.servers);
  const { user, password, token } = explicitCredentials(options) ?? credentials;
  const usesTls = (options.tlsCaFile ?? options.tlsCertFile ?? options.tlsKeyFile) !== undefined;
  const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
  const authenticator = [];
  if (credentialsFile !== undefined)
    authenticator.push(credsAuthenticator(bytes(readTextFile(credentialsFile))));
  if (nkeyFile !== undefined) authenticator.push(nkeyAuthenticator(bytes(readTextFile(nkeyFile).trim())));
  return {
    servers,
    name,
    ...(user === undefined ? {} : { user, pass: password ?? '' }),
    ...(token === undefined ? {} : { token }),
    ...(authenticator.length === 0 ? {} : { authenticator }),
    ...(usesTls ? { tls: tlsOptions(options) } : {}),
    timeout: CONNECT_TIMEOUT_MS,
    pingInterval: PING_INTERVAL_MS,
    maxPingOut: 2,
    maxReconnectAttempts: -1,
    reconnectTimeWait: RECONNECT_PAUSE_MS,
    reconnectJitter: RECONNECT_JITTER_MS,
    reconnectJitterTLS: RECONNECT_JITTER_MS,
    // Keep retrying after auth errors, because an operator may fix the permissions.
    ignoreAuthErrorAbort: true,
    noAsyncTraces: true,
  };
}

/**
 * Returns TLS options whose getters reread the files, so that the next connection uses rotated certificates.
 * @throws KvError CONFIG_INVALID if a file cannot be read
 */
function tlsOptions({ tlsCaFile, tlsCertFile, tlsKeyFile }: NatsOptions): TlsOptions {
  const files = { ca: tlsCaFile, cert: tlsCertFile, key: tlsKeyFile };
  const tls: TlsOptions & { readonly minVersion: string } = { minVersion: 'TLSv1.3' };
  for (const [name, path] of Object.entries(files)) {
    if (path === undefined) continue;
    Object.defineProperty(tls, name, { enumerable: true, get: () => readTextFile(path) });
    readTextFile(path);
  }
  return tls;
}

/**
 * Returns the credentials set in the options rather than in server URLs, or undefined if there are none.
 * @throws KvError CONFIG_INVALID
 */
function explicitCredentials(options: NatsOptions): ServerCredentials | undefined {
  const { user, passwordFile, tokenFile, nkeyFile, credentialsFile } = options;
  if ((user ?? options.token ?? tokenFile ?? nkeyFile ?? credentialsFile) === undefined) return undefined;
  const password = passwordFile === undefined ? options.password : readSecretFile(passwordFile);
  const token = tokenFile === undefined ? options.token : readSecretFile(tokenFile);
  return { user, password, token };
}

function readTextFile(path: string): string {
  try {
    return decodeTextFile(readFileSync(path));
  } catch (cause) {
    throw new KvError('CONFIG_INVALID', `${path} can't be read`, { cause });
  }
}
