/**
 * Parses NATS server URLs, such as `nats://USER:PASSWORD@HOST:PORT` or `nats://TOKEN@HOST:PORT`.
 *
 * The client library ignores credentials in URLs and would leak them in its error messages.
 */
export interface ServerCredentials {
  readonly user?: string | undefined;
  readonly password?: string | undefined;
  readonly token?: string | undefined;
}

const WITH_CREDENTIALS = /^([a-z][\w+.-]*:\/\/)?(.*)@([^@]*)$/is;

/**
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

/** The client library ignores the scheme. */
export const isTlsUrl = (server: string): boolean => /^\s*tls:\/\//i.test(server);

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
