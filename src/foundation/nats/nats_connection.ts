/** Opens a connection to NATS. Every login reads its files again. */
import { isIP, type Socket } from 'node:net';
import { type ConnectionOptions, checkServerIdentity } from 'node:tls';
import type { Auth, NatsConnection, NodeConnectionOptions, TlsOptions } from '@nats-io/transport-node';
import { isObject } from '../is_object.ts';
import { readSecretFile } from '../process/private_file.ts';
import { type NatsOptions, type ServerCredentials, splitServers } from './nats_options.ts';

export type Library = typeof import('@nats-io/transport-node');

const LIBRARY_OPTIONS: NodeConnectionOptions = {
  timeout: 3_000,
  // A dead server is detected after three intervals.
  pingInterval: 2_000,
  maxPingOut: 2,
  maxReconnectAttempts: -1,
  reconnectTimeWait: 100,
  reconnectJitter: 150,
  reconnectJitterTLS: 150,
  // Keep retrying after auth errors, because an operator may fix the permissions.
  ignoreAuthErrorAbort: true,
  noAsyncTraces: true,
};

/**
 * Opens a connection, which the library then keeps open across server restarts.
 * @param discovered Servers to try besides the configured ones.
 * @throws KvError CONFIG_INVALID for a file that can't be read, or the library's error
 */
export async function connectToNats(
  library: Library,
  options: NatsOptions & { readonly name: string },
  discovered: readonly string[],
): Promise<NatsConnection> {
  const { servers, credentials } = splitServers(options.servers);
  const authenticator = (nonce?: string): Auth => loginOf(library, options, credentials, nonce);
  // Fail before dialing if a file is unreadable.
  authenticator();
  const plain = {
    ...LIBRARY_OPTIONS,
    name: options.name,
    servers: [...servers, ...discovered],
    authenticator,
  };
  const secure = { ...plain, tls: tlsOptions(options, servers.map(hostOf)) };
  if (requiresTls(options)) return library.connect(secure);
  if (!plain.servers.some((server) => isIP(hostOf(server)) !== 0)) return library.connect(plain);
  // The library starts TLS whenever a server offers it, but takes our identity check only if TLS is required.
  try {
    const connection = await library.connect(plain);
    if (!connection.info?.tls_required && !connection.info?.tls_available) return connection;
    await connection.close();
  } catch (error) {
    if (!isObject(error) || error['code'] !== 'ERR_TLS_CERT_ALTNAME_INVALID') throw error;
  }
  return library.connect(secure);
}

/** Returns the host as a socket reports it, or '' for a malformed URL. */
function hostOf(server: string): string {
  const address = server.trim().replace(/^.*:\/\//, '');
  const url = `http://${isIP(address) === 6 ? `[${address}]` : address}`;
  return URL.canParse(url) ? new URL(url).hostname.replace(/^\[|\]$/g, '') : '';
}

/** The client library ignores the scheme. */
const isTlsUrl = (server: string): boolean => /^\s*tls:\/\//i.test(server);

/** Whether the settings rule out a connection without TLS. */
export const requiresTls = (options: NatsOptions): boolean =>
  options.servers.some(isTlsUrl) || hasTlsFiles(options) || Boolean(options.tlsHandshakeFirst);

const hasTlsFiles = ({ tlsCaFile, tlsCertFile, tlsKeyFile }: NatsOptions): boolean =>
  (tlsCaFile ?? tlsCertFile ?? tlsKeyFile) !== undefined;

/**
 * Returns TLS options whose getters reread the files, so that the next connection uses rotated certificates.
 * @throws KvError CONFIG_INVALID if a file cannot be read
 */
function tlsOptions(options: NatsOptions, seedHosts: readonly string[]): TlsOptions {
  const tls: TlsOptions & Pick<ConnectionOptions, 'minVersion' | 'checkServerIdentity'> = {
    ...(hasTlsFiles(options) && { minVersion: 'TLSv1.3' }),
    handshakeFirst: Boolean(options.tlsHandshakeFirst),
    // The library passes no name for a server that it dials by IP address, and Node.js then assumes
    // "localhost". Node.js calls this function on the connection's options, which hold the socket or host.
    checkServerIdentity(
      this: { servername?: string; socket?: Socket; host?: string } | undefined,
      _assumed,
      certificate,
    ) {
      const dialed = this?.servername || (this?.socket?.remoteAddress ?? this?.host ?? '');
      // Servers announce each other by address. As in other NATS clients, a seed's name is valid for them.
      const names = seedHosts.includes(dialed) ? [dialed] : [dialed, ...seedHosts];
      const errors = names.map((name) => checkServerIdentity(name, certificate));
      return errors.includes(undefined) ? undefined : errors[0];
    },
  };
  const files = { ca: options.tlsCaFile, cert: options.tlsCertFile, key: options.tlsKeyFile };
  for (const [name, path] of Object.entries(files)) {
    if (path === undefined) continue;
    Object.defineProperty(tls, name, { enumerable: true, get: () => readSecretFile(path) });
    readSecretFile(path);
  }
  return tls;
}

/**
 * Reads the credentials for one login. Those in the options take precedence over those in server URLs.
 * @throws KvError CONFIG_INVALID
 */
function loginOf(library: Library, options: NatsOptions, inUrls: ServerCredentials, nonce?: string): Auth {
  const { passwordFile, tokenFile, nkeyFile, credentialsFile } = options;
  const isExplicit =
    (options.user ?? options.token ?? tokenFile ?? nkeyFile ?? credentialsFile) !== undefined;
  const { user, password = '', token } = isExplicit ? options : inUrls;
  const authToken = tokenFile === undefined ? token : readSecretFile(tokenFile);
  const bytesOf = (path: string, end = ''): Uint8Array => Buffer.from(readSecretFile(path).trim() + end);
  return Object.assign(
    {},
    credentialsFile && library.credsAuthenticator(bytesOf(credentialsFile, '\n'))(nonce),
    nkeyFile && library.nkeyAuthenticator(bytesOf(nkeyFile))(nonce),
    authToken && { auth_token: authToken },
    user && { user, pass: passwordFile === undefined ? password : readSecretFile(passwordFile) },
  );
}
