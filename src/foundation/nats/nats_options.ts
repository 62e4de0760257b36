/**
 * NATS connection settings. The package's public types reach this file, so it imports nothing of the client
 * library.
 */

/** How to reach NATS servers and log in to them, for `connect({ nats })` and `natsTransport`. */
export interface NatsOptions {
  /**
   * Seed servers, as HOST:PORT or URL. The rest of the NATS cluster is discovered from them. A URL may
   * include credentials: nats://USER:PASSWORD@HOST. One tls:// URL requires TLS of all servers.
   */
  readonly servers: readonly string[];
  readonly user?: string | undefined;
  readonly password?: string | undefined;
  /** File containing the password. Like all files here, it is read again for each connection. */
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
  /** Starts TLS before the server has said anything, as a server with `handshake_first` expects. */
  readonly tlsHandshakeFirst?: boolean | undefined;
}

export interface ServerCredentials {
  readonly user?: string | undefined;
  readonly password?: string | undefined;
  readonly token?: string | undefined;
}

const WITH_CREDENTIALS = /^([a-z][\w+.-]*:\/\/)?(.*)@([^@]*)$/is;

/**
 * Parses NATS server URLs, such as `nats://USER:PASSWORD@HOST:PORT` or `nats://TOKEN@HOST:PORT`.
 *
 * The client library ignores credentials in URLs and would leak them in its error messages.
 *
 * Returns the URLs without credentials, and the first credentials found. A client uses the same credentials
 * for all servers.
 */
export function splitServers(urls: readonly string[]): {
  readonly servers: string[];
  readonly credentials: ServerCredentials;
} {
  const parts = urls.map((server) => WITH_CREDENTIALS.exec(server.trim()));
  const found = parts.find((part) => part !== null)?.[2];
  return {
    servers: urls.map((server, at) => {
      const part = parts[at];
      return part == null ? server : `${part[1] ?? ''}${part[3]}`;
    }),
    credentials: found === undefined ? {} : parseCredentials(found),
  };
}

function parseCredentials(text: string): ServerCredentials {
  const colon = text.indexOf(':');
  if (colon < 0) return { token: percentDecode(text) };
  return { user: percentDecode(text.slice(0, colon)), password: percentDecode(text.slice(colon + 1)) };
}

function percentDecode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    // Text with a bare `%` is not percent-encoded, so use it as is.
    return text;
  }
}
