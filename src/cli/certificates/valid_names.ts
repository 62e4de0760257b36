/** Checks and normalizes the names that go into a certificate. */
import { isIP } from 'node:net';
import { domainToASCII } from 'node:url';
import type { JsonGeneralName } from '@peculiar/x509';
import { KvError } from '../../foundation/errors.ts';

/** The limit set by X.509. */
const MAX_COMMON_NAME_LENGTH = 64;
const MAX_HOST_LENGTH = 253;
/** Rejects a numeric last label, which indicates a mistyped IPv4 address. */
const DNS_NAME = /^(?:\*\.)?(?:[a-z0-9_][a-z0-9_-]{0,62}\.)*(?!\d+$)[a-z0-9_][a-z0-9_-]{0,62}$/;
const ASCII = /^[ -~]*$/;
const URI = /^[a-z][a-z0-9+.-]*:[!-~]+$/i;
/** Control characters could make one name display as another. */
const CONTROL = /\p{Cc}/u;

/** @throws KvError INVALID_ARGUMENT */
export function checkCommonName(name: string): string {
  const { length } = [...name];
  if (length > 0 && length <= MAX_COMMON_NAME_LENGTH && !CONTROL.test(name)) return name;
  throw new KvError(
    'INVALID_ARGUMENT',
    `the name is ${JSON.stringify(name.slice(0, 200))}, allowed in certificates: 1 to ${MAX_COMMON_NAME_LENGTH} characters, no control characters`,
  );
}

/** Returns whether `host` is a valid DNS name or IP address for a certificate. */
export const isHost = (host: string): boolean => isAddress(host) || dnsNameOf(host) !== undefined;

/** An address with a zone (fe80::1%eth0) is specific to one machine. */
const isAddress = (host: string): boolean => isIP(host) !== 0 && !host.includes('%');

/** @throws KvError INVALID_ARGUMENT */
export function hostName(host: string): JsonGeneralName {
  const bare = host.replace(/^\[(.*)\]$/, '$1');
  if (isAddress(bare)) return { type: 'ip', value: bare };
  const value = dnsNameOf(bare);
  if (value !== undefined) return { type: 'dns', value };
  throw new KvError(
    'INVALID_ARGUMENT',
    `the host is ${JSON.stringify(host.slice(0, 200))}, allowed: a DNS name or an IP address, without port`,
  );
}

/**
 * Normalizes a DNS name for a certificate: lowercase, Punycode, no trailing dot. Returns undefined if it is
 * invalid.
 */
function dnsNameOf(host: string): string | undefined {
  // Skip `domainToASCII` for URL-like input, which it would silently reduce to the host part.
  const ascii = ASCII.test(host) || /[/?#%\\]/.test(host) ? host : domainToASCII(host);
  const name = ascii.toLowerCase().replace(/\.$/, '');
  return DNS_NAME.test(name) && name.length <= MAX_HOST_LENGTH ? name : undefined;
}

/** @throws KvError INVALID_ARGUMENT */
export function uriName(uri: string): JsonGeneralName {
  if (URI.test(uri)) return { type: 'url', value: uri };
  throw new KvError(
    'INVALID_ARGUMENT',
    `the URI is ${JSON.stringify(uri.slice(0, 200))}, allowed: SCHEME:...`,
  );
}
