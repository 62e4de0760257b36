/**
 * Extracts the token from an authorization header: either `Bearer TOKEN`, or the bare token that etcd clients
 * send.
 */
const BEARER = /^bearer +/i;

export function parseBearerToken(header: string): string {
  // Tokens never contain spaces.
  return header.includes(' ') ? header.trim().replace(BEARER, '') : header;
}
