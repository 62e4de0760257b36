/**
 * Runs a route for the REST and NATS APIs. The caller is authenticated before anything else is parsed.
 */
import { callerOf } from '../../service/caller.ts';
import type { CallOptions } from '../../service/service.ts';
import { requireLogin } from '../admission/request_budget.ts';
import type { HttpHead, HttpRequest, HttpResponse } from '../http/exchange.ts';
import { problemOf } from './routing/problem.ts';
import { type Route, type RouteDependencies, writeIdFromHeader } from './routing/route.ts';
import { callOptionsOf } from './sign_in.ts';

const INPUT_STATUSES = [400, 413];

export interface ParsedRequest {
  /** Raw path parameters by placeholder name. */
  readonly path: ReadonlyMap<string, string>;
  readonly request: HttpRequest;
}

export interface UnparsedRequest {
  readonly head: Pick<HttpHead, 'header' | 'responseMemory' | 'remote' | 'context'>;
  readonly isLarge: boolean;
  parse(): ParsedRequest | Promise<ParsedRequest>;
}

/** @throws KvError, HttpProblem */
export async function runRoute(
  api: RouteDependencies,
  route: Route,
  { head, isLarge, parse }: UnparsedRequest,
  response: HttpResponse,
): Promise<void> {
  const base = {
    responseMemory: head.responseMemory,
    caller: callerOf(api.name ?? 'rest', head.remote),
    request: head.context,
    identity: api.identity,
    paid: [],
  };
  const options: CallOptions =
    route.authenticates || api.identity ? base : await callOptionsOf(api.service, head, base);
  if (isLarge) await requireLogin(api.service, options);
  try {
    const parsed = parse();
    const { path, request } = parsed instanceof Promise ? await parsed : parsed;
    const id = writeIdFromHeader(request, route.isKeyed === true, api.limits);
    await route.run({ api, path, request, answer: response, options, id });
  } catch (error) {
    // A caller who lacks the login that a route needs learns nothing but that.
    const needsLogin = !route.isOpen && !route.authenticates;
    if (needsLogin && INPUT_STATUSES.includes(problemOf(error).status))
      await requireLogin(api.service, options);
    throw error;
  }
}
