/**
 * Runs a route for the REST and NATS doors, after authenticating the caller and parsing the idempotency key.
 */
import { callerOf } from '../../service/caller.ts';
import type { HttpRequest, HttpResponse } from '../http/exchange.ts';
import { writeIdFromHeader } from './routing/idempotency_key.ts';
import type { RouteDependencies } from './routing/route.ts';
import type { FoundRoute } from './routing/route_table.ts';
import { callOptionsOf } from './sign_in.ts';

/** @throws KvError, HttpProblem */
export async function runRoute(
  door: RouteDependencies,
  { route, path }: FoundRoute,
  request: HttpRequest,
  response: HttpResponse,
): Promise<void> {
  const base = {
    room: request.room,
    caller: callerOf(door.name ?? 'rest', request.remote),
    request: request.context,
  };
  const options = route.authenticates ? base : await callOptionsOf(door.service, request, base);
  const id = writeIdFromHeader(request, route.isKeyed === true, door.limits);
  await route.run({ door, path, request, answer: response, options, id });
}
