/**
 * Authenticates REST requests. The accepted credentials are:
 * - `Authorization: Basic` with a user name and password.
 * - A token, either as `Bearer` or bare in `Authorization` or `Token`, as etcd clients send it.
 * - A client certificate, if neither is present.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import type { Caller } from '../../service/caller.ts';
import { certificateUser } from '../../service/certificate_user.ts';
import type { CallOptions, LoginResult, Service } from '../../service/service.ts';
import type { HttpRequest } from '../http/exchange.ts';
import { parseBearerToken } from '../request_contexts.ts';
import { component } from './routing/components.ts';
import { jsonRoute, type Route } from './routing/route.ts';

export const LOGIN_ROUTE: Route = jsonRoute({
  operationId: 'login',
  method: 'POST',
  path: '/v1/login',
  summary: 'Issues a token in exchange for a user name and password, or for a valid token.',
  authenticates: true,
  answer: component('Login', z.object({ token: z.string() })),
  async handle({ api: { service }, request, options }) {
    const { basic = '', token: earlier } = credentialsOf(request);
    if (basic === '' && earlier === undefined)
      throw new KvError(
        'AUTH_FAILED',
        'login requires Basic authentication or a token; clients with a certificate do not need to log in',
      );
    const { token } = await (earlier === undefined
      ? signIn(service, basic, options)
      : service.auth.renew(earlier, options));
    if (token === '') throw new KvError('UNSUPPORTED', 'this node can verify tokens but cannot issue them');
    return { token };
  },
});

type Headers = Pick<HttpRequest, 'header'>;

/**
 * Adds the identity to `base`, the options that every service call of the request carries.
 * @throws KvError AUTH_FAILED, UNAUTHENTICATED
 */
export async function callOptionsOf(
  service: Service,
  request: Headers,
  base: CallOptions & { readonly caller: Caller },
): Promise<CallOptions> {
  const { basic, token, isEmpty } = credentialsOf(request);
  if (token !== undefined) return { ...base, identity: await service.auth.identify(token, base) };
  // Empty credentials come from an unset variable, and must not get the certificate's rights.
  if (isEmpty) return base;
  if (basic === undefined) return { ...base, identity: certificateUser(service, base.caller) };
  try {
    return { ...base, identity: (await signIn(service, basic, base)).identity };
  } catch (error) {
    // If authentication is disabled, ignore the credentials and serve the request.
    if (error instanceof KvError && error.code === 'AUTH_NOT_ENABLED') return base;
    throw error;
  }
}

/** Extracts Basic credentials or a token. Both are undefined if the request has neither. */
function credentialsOf(request: Headers): {
  readonly basic?: string | undefined;
  readonly token?: string | undefined;
  /** True if a header for credentials is present and has none. */
  readonly isEmpty?: boolean;
} {
  const authorization = request.header('authorization')?.trim() ?? '';
  const basic = /^basic\s+(\S+)$/i.exec(authorization)?.[1];
  if (basic !== undefined) return { basic };
  const given = authorization || (request.header('token') ?? request.header('authorization'));
  if (given === undefined) return {};
  const token = parseBearerToken(given.trim());
  if (/^(basic|bearer|)$/i.test(token)) return { isEmpty: true };
  // Ignore unknown authorization schemes.
  return /\s/.test(token) ? {} : { token };
}

/** @throws KvError AUTH_FAILED, AUTH_NOT_ENABLED */
function signIn(service: Service, credentials: string, options: CallOptions): Promise<LoginResult> {
  const pair = Buffer.from(credentials, 'base64').toString();
  const colon = pair.indexOf(':');
  if (colon < 0)
    throw new KvError('AUTH_FAILED', 'malformed Basic credentials: expected NAME:PASSWORD in base64');
  return service.auth.authenticate(pair.slice(0, colon), pair.slice(colon + 1), options);
}
