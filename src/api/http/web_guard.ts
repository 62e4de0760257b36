/**
 * Rejects requests that a web page sends without being allowed to: any page in a browser can reach the ports
 * of its user's machine, and of the network that the machine is in.
 *
 * - A page names itself in `Origin`, and browsers say in `Sec-Fetch-Site` where a request comes from. Both
 *   must be the node's own, or allowed by `server.allowedOrigins`.
 * - A page can also point a name of its own to the node's address (DNS rebinding), and is the node's own
 *   then. So browsers must use a host that is known: an address, `localhost`, a name of a member, or one of
 *   `server.allowedHosts`.
 *
 * Programs send none of these headers, and notice nothing.
 */
import { shortened } from '../../foundation/errors.ts';
import { REQUEST_ID } from '../request_contexts.ts';
import {
  type HttpHandler,
  type HttpHead,
  type HttpHeaders,
  type HttpResponse,
  NO_CONTENT,
} from './exchange.ts';

/** etcd's JSON errors carry the gRPC status code. */
const GRPC_PERMISSION_DENIED = 7;

export interface WebGuardOptions {
  /** Comma-separated origins of the form `https://HOST[:PORT]`. `*` allows all. */
  readonly allowedOrigins: string;
  /** Comma-separated host names to accept in addition to the members' hosts. */
  readonly allowedHosts: string;
  /** Returns HOST:PORT of each member. */
  readonly addresses: () => Iterable<string>;
}

const ANY = '*';
/** Matches an IPv4 address, or an IPv6 address without brackets. */
const IP_ADDRESS = /^[\d.]+$|:/;
/** PowerShell also calls itself Mozilla. */
const BROWSER_AGENT = /^Mozilla\/(?!.*PowerShell\/)/;
/** A reason quotes a header. */
const MAX_REASON_LENGTH = 500;
const MAX_AGE_SECONDS = '600';

export function withOriginGuard(handler: HttpHandler, options: WebGuardOptions): HttpHandler {
  const origins = parseList(options.allowedOrigins).map((origin) => origin.replace(/\/$/, ''));
  const hosts = parseList(options.allowedHosts);
  const isAllowedOrigin = (origin: string): boolean => origins.includes(ANY) || origins.includes(origin);
  const isKnownHost = (host: string): boolean => {
    if (IP_ADDRESS.test(host) || host === 'localhost' || host.endsWith('.localhost')) return true;
    if (hosts.includes(ANY) || hosts.includes(host) || origins.includes(ANY)) return true;
    for (const address of options.addresses()) if (hostOf(address) === host) return true;
    return false;
  };

  return (request, response) => {
    const origin = request.header('origin')?.toLowerCase();
    if (origin !== undefined && isAllowedOrigin(origin)) {
      const cors = withCorsHeaders(response, origin);
      if (request.method === 'OPTIONS') sendPreflight(request, cors);
      else handler(request, cors);
      return;
    }
    const reason = rejectionReason(request, origin, isKnownHost);
    if (reason === undefined)
      handler(request, origins.length > 0 ? withCorsHeaders(response, undefined) : response);
    else {
      const message = shortened(reason, MAX_REASON_LENGTH);
      const body = JSON.stringify({ error: message, message, code: GRPC_PERMISSION_DENIED });
      response.send(403, 'application/json', body);
    }
  };
}

function rejectionReason(
  request: HttpHead,
  origin: string | undefined,
  isKnownHost: (host: string) => boolean,
): string | undefined {
  const site = request.header('sec-fetch-site')?.toLowerCase();
  const authority = request.header('host')?.toLowerCase();
  const isSameOrigin =
    origin === undefined || (authority !== undefined && /^https?:\/\/(.*)$/.exec(origin)?.[1] === authority);
  if (!isSameOrigin || site === 'cross-site' || site === 'same-site')
    return `cross-origin request${origin === undefined ? '' : ` from ${origin}`} rejected: add the origin to server.allowedOrigins`;
  if (authority === undefined) return undefined;
  const isBrowser =
    origin !== undefined || site !== undefined || BROWSER_AGENT.test(request.header('user-agent') ?? '');
  const host = hostOf(authority);
  if (!isBrowser || isKnownHost(host)) return undefined;
  return `host ${host} is not allowed: add it to server.allowedHosts`;
}

/**
 * Lets the page of `origin` read the response with all its headers. A response without an origin needs `Vary`
 * too, or a cache would serve it to a page.
 */
function withCorsHeaders(response: HttpResponse, origin: string | undefined): HttpResponse {
  const withCors = (headers: HttpHeaders = {}): HttpHeaders => ({
    ...headers,
    vary: headers['vary'] === undefined ? 'origin' : `${headers['vary']}, origin`,
    ...(origin !== undefined && {
      'access-control-allow-origin': origin,
      'access-control-expose-headers': [REQUEST_ID, ...Object.keys(headers)].join(', '),
    }),
  });
  return {
    ...response,
    send: (status, type, body, headers) => response.send(status, type, body, withCors(headers)),
    begin: (status, type, headers) => response.begin(status, type, withCors(headers)),
  };
}

function sendPreflight(request: HttpHead, response: HttpResponse): void {
  response.send(NO_CONTENT, 'text/plain', '', {
    'access-control-allow-methods': 'GET, HEAD, PUT, POST, DELETE',
    'access-control-allow-headers': request.header('access-control-request-headers') ?? '',
    'access-control-max-age': MAX_AGE_SECONDS,
  });
}

const parseList = (text: string): string[] =>
  text
    .split(',')
    .map((one) => one.trim().toLowerCase())
    .filter((one) => one !== '');

/** Extracts the host from HOST, HOST:PORT, [IPv6] or [IPv6]:PORT. */
function hostOf(authority: string): string {
  const [, wrapped, plain] = /^(?:\[([^\]]*)\]|([^:]*))/.exec(authority) ?? [];
  return (wrapped ?? plain ?? '').toLowerCase().replace(/\.$/, '');
}
