/**
 * HOST:PORT as settings and members write it, and what such an address means: an IPv6 host stands in brackets.
 *
 * Nodes reach each other over TCP or over a NATS server, so an address for peers names one or more places, best first: `HOST:PORT` (or `tcp://HOST:PORT`) and `nats://NAME`,
 * separated by commas. What is asked of an address here holds for such a list, too.
 *
 * A node that listens on a wildcard host (0.0.0.0, [::]) takes connections on every address of its machine, but nobody can connect to the wildcard from
 * another machine. So a wildcard is never told to others: `reachedBy` puts the host in its place by which a connection has come in.
 */
import { KvError } from '../errors.ts';

export interface HostPort {
  readonly host: string;
  readonly port: number;
}

/** Longest text that an error shows of what was given. */
const MAX_SHOWN_LENGTH = 200;
const PATTERN = /^(?:\[([0-9a-fA-F:.]+)\]|([^\s:[\]]+)):(\d{1,5})$/;
const IPV4_IN_IPV6 = /^\[::ffff:([0-9a-f]{1,4}):([0-9a-f]{1,4})\]$/;
const TCP_SCHEME = 'tcp://';
const NATS_SCHEME = 'nats://';
/** One token of a subject. */
const NATS_NAME = /^[A-Za-z0-9_-]{1,64}$/;
const LOOPBACK = /^(127\.\d+\.\d+\.\d+|\[::1\]|localhost|.*\.localhost)$/;

/** @throws KvError INVALID_ARGUMENT */
export function parseAddress(address: string): HostPort {
  const parts = partsOf(address);
  if (parts !== undefined) return parts;
  throw new KvError('INVALID_ARGUMENT', `the address is ${JSON.stringify(address)}, allowed: HOST:PORT`);
}

function partsOf(address: string): HostPort | undefined {
  const match = PATTERN.exec(address);
  const port = Number(match?.[3]);
  return match === null || port > 65535 ? undefined : { host: match[1] ?? match[2]!, port };
}

export function formatAddress(host: string, port: number): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Where nodes are found. */
export interface GivenEndpoints {
  /** HOST:PORT. */
  readonly addresses: readonly string[];
  /** Whether they were written with https://; undefined: with nothing, or http:// says that there is no TLS. */
  readonly secure: boolean | undefined;
}

/** What somebody gave to find nodes by: HOST:PORT, perhaps after https:// or http://. @throws KvError INVALID_ARGUMENT that says how it is written */
export function parseEndpoints(given: unknown): GivenEndpoints {
  if (!Array.isArray(given) || given.length === 0) {
    const shown = (JSON.stringify(given) ?? 'missing').slice(0, MAX_SHOWN_LENGTH);
    throw new KvError('INVALID_ARGUMENT', `endpoints is ${shown}, allowed: a list of texts, each HOST:PORT`);
  }
  const schemes = new Set<string>();
  const addresses = given.map((endpoint: unknown) => {
    const [, scheme, address = ''] = /^(?:(https?):\/\/)?(.*?)\/?$/.exec(String(endpoint)) ?? [];
    if (scheme !== undefined) schemes.add(scheme);
    if (typeof endpoint === 'string' && (partsOf(address)?.port ?? 0) > 0) return address;
    const shown = (JSON.stringify(endpoint) ?? 'missing').slice(0, MAX_SHOWN_LENGTH);
    const how = 'for example "127.0.0.1:7400", "[::1]:7400" or "https://node-1:7400", without a path';
    throw new KvError('INVALID_ARGUMENT', `the endpoint ${shown} is not HOST:PORT, ${how}`);
  });
  if (schemes.size > 1)
    throw new KvError('INVALID_ARGUMENT', 'endpoints are reached with https:// or with http://, not both');
  return { addresses, secure: schemes.size === 0 ? undefined : schemes.has('https') };
}

/** One spelling for each host: lower case, no dot at the end, the short form of IPv6 (in brackets), IPv4 where IPv6 only wraps it. */
function canonicalHost(host: string): string {
  const url = `http://${host.includes(':') ? `[${host}]` : host}`;
  const name = URL.canParse(url) ? new URL(url).hostname : host.toLowerCase();
  const wrapped = IPV4_IN_IPV6.exec(name);
  if (wrapped === null) return name.replace(/\.$/, '');
  const bits = [wrapped[1]!, wrapped[2]!].map((group) => Number.parseInt(group, 16));
  return bits.flatMap((group) => [group >> 8, group & 255]).join('.');
}

/** The places that an address for peers names, best first: HOST:PORT or nats://NAME. */
export function peerPlaces(address: string): readonly string[] {
  return address.split(',').map((text) => {
    const place = text.trim();
    return place.startsWith(TCP_SCHEME) ? place.slice(TCP_SCHEME.length) : place;
  });
}

/** Whether others may be told to find a node there. */
export function isPeerAddress(address: string): boolean {
  const places = peerPlaces(address);
  const isPlace = (place: string): boolean =>
    natsNameOf(place) !== undefined || (partsOf(place)?.port ?? 0) > 0;
  return places.every(isPlace) && new Set(places).size === places.length;
}

/** Whether a text may name a node or a cluster in subjects. */
export const isNatsName = (name: string): boolean => NATS_NAME.test(name);

export const natsAddress = (name: string): string => `${NATS_SCHEME}${name}`;

/** undefined: the place is none over NATS. */
export function natsNameOf(place: string): string | undefined {
  const name = place.slice(NATS_SCHEME.length);
  return place.startsWith(NATS_SCHEME) && isNatsName(name) ? name : undefined;
}

/** The canonical host; undefined for a text that is no address (a member may have no address for clients). */
function hostOf(address: string): string | undefined {
  const parts = partsOf(address);
  return parts === undefined ? undefined : canonicalHost(parts.host);
}

/** Whether a host stands for all addresses of a machine, so that others cannot connect to it. */
export function isWildcard(address: string): boolean {
  return peerPlaces(address).some((place) => {
    const host = hostOf(place);
    return host === '0.0.0.0' || host === '[::]';
  });
}

/** Whether only the machine itself can connect to the address. */
export function isLoopback(address: string): boolean {
  return peerPlaces(address).every((place) => LOOPBACK.test(hostOf(place) ?? ''));
}

/** Whether two addresses are the same place by their spelling alone. `localhost` is the same as any loopback address. */
export function isSameAddress(a: string, b: string): boolean {
  if (a === b) return true;
  if (partsOf(a)?.port !== partsOf(b)?.port) return false;
  const hosts = [hostOf(a), hostOf(b)];
  return hosts[0] === hosts[1] || (hosts.includes('localhost') && isLoopback(a) && isLoopback(b));
}

/**
 * The address as whoever came in by `host` can use it. Only a wildcard is replaced.
 * @param host the local end of the connection, as a socket names it; undefined: not known
 */
export function reachedBy(address: string, host: string | undefined): string {
  // A link-local address of IPv6 means something else on every machine.
  if (host === undefined || host.includes('%') || !isWildcard(address)) return address;
  const reached = (place: string): string =>
    isWildcard(place) ? `${canonicalHost(host)}:${parseAddress(place).port}` : place;
  return peerPlaces(address).map(reached).join();
}
