/**
 * Runs a route for the REST and NATS doors, after authenticating the caller and parsing the idempotency key.
 */
import { callerOf } from '../../service/caller.ts';
import type { HttpAnswer, HttpRequest } from '../http/exchange.ts';
import { writeIdIn } from './routing/idempotency_key.ts';
import type { DoorParts } from './routing/route.ts';
import type { FoundRoute } from './routing/route_table.ts';
import { callOptionsOf } from './sign_in.ts';

/** @throws KvError, HttpProblem */
export async function runRoute(
  door: DoorParts,
  { route, path }: FoundRoute,
  request: HttpRequest,
  answer: HttpAnswer,
): Promise<void> {
  const options = route.authenticates
    ? {}
    : await callOptionsOf(door.service, {
        header: (name) => request.header(name),
        room: request.room,
        caller: callerOf(door.name ?? 'rest', request.remote),
        context: request.context,
      });
  const id = writeIdIn(request, route.isKeyed === true, door.limits);
  await route.run({ door, path, request, answer, options, id });
}
