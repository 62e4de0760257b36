/**
 * Parses and classifies HOST:PORT addresses. IPv6 hosts are written in brackets.
 *
 * A peer address is a comma-separated list of endpoints in order of preference. Each is `HOST:PORT`,
 * `tcp://HOST:PORT`, `nats://NAME`, or `SCHEME://...` for a custom transport. The checks here also apply to
 * such lists.
 *
 * A wildcard host (0.0.0.0, [::]) listens on every interface but cannot be dialed from another machine, so it
 * is never advertised. `resolveWildcard` replaces it with the local address on which a connection arrived.
 */
import { KvError } from '../errors.ts';

export interface HostPort {
  readonly host: string;
  readonly port: number;
}

/** How much of an invalid input an error message quotes. */
const MAX_EXCERPT_LENGTH = 200;
const PATTERN = /^(?:\[([0-9a-fA-F:.]+)\]|([^\s:[\]]+)):(\d{1,5})$/;
const IPV4_IN_IPV6 = /^\[::ffff:([0-9a-f]{1,4}):([0-9a-f]{1,4})\]$/;
const TCP_SCHEME = 'tcp://';
const NATS_SCHEME = 'nats://';
/** Matches a single token of a NATS subject. */
const NATS_NAME = /^[A-Za-z0-9_-]{1,64}$/;
const SCHEME = /^([a-z][a-z0-9+.-]*):\/\/./;
/** Printable ASCII without the space and the comma. */
const CUSTOM_ENDPOINT = /^[!-+\--~]{1,256}$/;
/** etcd's API writes TCP endpoints with http and https, and plain marks one that is dialed without TLS. */
export const RESERVED_SCHEMES: readonly string[] = ['tcp', 'nats', 'http', 'https', 'plain'];
const LOOPBACK = /^(127\.\d+\.\d+\.\d+|\[::1\]|localhost|.*\.localhost)$/;

/** @throws KvError INVALID_ARGUMENT */
export function parseAddress(address: string): HostPort {
  const parts = tryParseAddress(address);
  if (parts !== undefined) return parts;
  throw new KvError('INVALID_ARGUMENT', `the address is ${JSON.stringify(address)}, allowed: HOST:PORT`);
}

function tryParseAddress(address: string): HostPort | undefined {
  const match = PATTERN.exec(address);
  const port = Number(match?.[3]);
  return match === null || port > 65535 ? undefined : { host: match[1] ?? match[2]!, port };
}

export function formatAddress(host: string, port: number): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/** A parsed list of node endpoints. */
interface ParsedEndpoints {
  /** The addresses as HOST:PORT, without a scheme. */
  readonly addresses: readonly string[];
  /** True for https://, false for http://, and undefined if no endpoint has a scheme. */
  readonly secure: boolean | undefined;
}

/**
 * Parses a list of HOST:PORT endpoints, each with an optional https:// or http:// prefix.
 * @throws KvError INVALID_ARGUMENT that shows the expected format
 */
export function parseEndpoints(input: unknown): ParsedEndpoints {
  if (!Array.isArray(input) || input.length === 0) {
    const excerpt = (JSON.stringify(input) ?? 'missing').slice(0, MAX_EXCERPT_LENGTH);
    throw new KvError('INVALID_ARGUMENT', `endpoints is ${excerpt}, allowed: an array of HOST:PORT strings`);
  }
  const schemes = new Set<string>();
  const addresses = input.map((endpoint: unknown) => {
    const [, scheme, address = ''] = /^(?:(https?):\/\/)?(.*?)\/?$/.exec(String(endpoint)) ?? [];
    if (scheme !== undefined) schemes.add(scheme);
    if (typeof endpoint === 'string' && (tryParseAddress(address)?.port ?? 0) > 0) return address;
    const excerpt = (JSON.stringify(endpoint) ?? 'missing').slice(0, MAX_EXCERPT_LENGTH);
    const how = 'for example "127.0.0.1:7400", "[::1]:7400" or "https://node-1:7400", without a path';
    throw new KvError('INVALID_ARGUMENT', `the endpoint ${excerpt} is not HOST:PORT, ${how}`);
  });
  if (schemes.size > 1) throw new KvError('INVALID_ARGUMENT', 'endpoints cannot mix https:// and http://');
  return { addresses, secure: schemes.size === 0 ? undefined : schemes.has('https') };
}

/**
 * Normalizes a host: lowercase, no trailing dot, IPv6 compressed and in brackets, and IPv4-mapped addresses
 * as plain IPv4.
 */
function canonicalHost(host: string): string {
  const url = `http://${host.includes(':') ? `[${host}]` : host}`;
  const name = URL.canParse(url) ? new URL(url).hostname : host.toLowerCase();
  const wrapped = IPV4_IN_IPV6.exec(name);
  if (wrapped === null) return name.replace(/\.$/, '');
  const bits = [wrapped[1]!, wrapped[2]!].map((group) => Number.parseInt(group, 16));
  return bits.flatMap((group) => [group >> 8, group & 255]).join('.');
}

/** Splits a peer address into its endpoints, in order of preference. */
export function splitPeerAddress(address: string): readonly string[] {
  return address.split(',').map((text) => {
    const endpoint = text.trim();
    return endpoint.startsWith(TCP_SCHEME) ? endpoint.slice(TCP_SCHEME.length) : endpoint;
  });
}

/** Returns whether `address` is a well-formed peer address without duplicate items. */
export function isPeerAddress(address: string): boolean {
  const endpoints = splitPeerAddress(address);
  const isValidEndpoint = (endpoint: string): boolean =>
    natsNameOf(endpoint) !== undefined ||
    isCustomEndpoint(endpoint) ||
    (tryParseAddress(endpoint)?.port ?? 0) > 0;
  return endpoints.every(isValidEndpoint) && new Set(endpoints).size === endpoints.length;
}

export const schemeOf = (endpoint: string): string => SCHEME.exec(endpoint)?.[1] ?? 'tcp';

export const isTcpEndpoint = (endpoint: string): boolean => schemeOf(endpoint) === 'tcp';

/** Returns whether the endpoint belongs to a transport that a program passes to `startServer`. */
export const isCustomEndpoint = (endpoint: string): boolean =>
  CUSTOM_ENDPOINT.test(endpoint) && !RESERVED_SCHEMES.includes(schemeOf(endpoint));

/** Returns the first endpoint that needs a custom transport other than the one with `ownScheme`. */
export const foreignEndpointIn = (address: string, ownScheme: string | undefined): string | undefined =>
  splitPeerAddress(address).find((one) => isCustomEndpoint(one) && schemeOf(one) !== ownScheme);

/** Returns whether `name` is a valid node or cluster name in NATS subjects. */
export const isNatsName = (name: string): boolean => NATS_NAME.test(name);

export const natsAddress = (name: string): string => `${NATS_SCHEME}${name}`;

/** Returns the NAME of a nats://NAME address, or undefined for any other address. */
export function natsNameOf(endpoint: string): string | undefined {
  const name = endpoint.slice(NATS_SCHEME.length);
  return endpoint.startsWith(NATS_SCHEME) && isNatsName(name) ? name : undefined;
}

/**
 * Returns the canonical host, or undefined if the text is not an address. A member's client address may be
 * empty.
 */
function hostOf(address: string): string | undefined {
  const parts = tryParseAddress(address);
  return parts === undefined ? undefined : canonicalHost(parts.host);
}

/** Returns whether the address contains a wildcard host, which other machines cannot dial. */
export function isWildcard(address: string): boolean {
  return splitPeerAddress(address).some((endpoint) => {
    const host = hostOf(endpoint);
    return host === '0.0.0.0' || host === '[::]';
  });
}

/** Returns whether the address is reachable only from the local machine. */
export function isLoopback(address: string): boolean {
  return splitPeerAddress(address).every((endpoint) => LOOPBACK.test(hostOf(endpoint) ?? ''));
}

/** Compares two addresses without a DNS lookup. `localhost` matches any loopback address. */
export function isSameAddress(a: string, b: string): boolean {
  if (a === b) return true;
  const port = tryParseAddress(a)?.port;
  if (port === undefined || port !== tryParseAddress(b)?.port) return false;
  const hosts = [hostOf(a), hostOf(b)];
  return hosts[0] === hosts[1] || (hosts.includes('localhost') && isLoopback(a) && isLoopback(b));
}

/**
 * Replaces a wildcard host with `host`, so that the connected client can dial the address.
 * @param host The socket's local address, or undefined if unknown.
 */
export function resolveWildcard(address: string, host: string | undefined): string {
  // An IPv6 link-local address with a zone is meaningless on other machines.
  if (host === undefined || host.includes('%') || !isWildcard(address)) return address;
  const resolveOne = (endpoint: string): string =>
    isWildcard(endpoint) ? `${canonicalHost(host)}:${parseAddress(endpoint).port}` : endpoint;
  return splitPeerAddress(address).map(resolveOne).join();
}

const DOTTED_IPV4_IN_IPV6 = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i;
const PREFIX_GROUPS = 4;
const GROUPS = 8;

/**
 * Normalizes a remote address for rate limiting. An IPv6 address counts as its /64 prefix, because a
 * subscriber has only a few of those but can choose the remaining bits freely.
 */
export function addressLimitKey(address: string): string {
  const mapped = DOTTED_IPV4_IN_IPV6.exec(address)?.[1];
  if (mapped !== undefined) return mapped;
  if (!address.includes(':')) return address;
  const [head = '', tail] = (address.split('%')[0] ?? '').toLowerCase().split('::');
  const before = head === '' ? [] : head.split(':');
  const after = tail === undefined || tail === '' ? [] : tail.split(':');
  const zeros = tail === undefined ? 0 : Math.max(0, GROUPS - before.length - after.length);
  const groups = [...before, ...Array<string>(zeros).fill('0'), ...after];
  return groups.slice(0, PREFIX_GROUPS).join(':');
}
