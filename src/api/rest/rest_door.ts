/** The REST API under `/v1`, for plain HTTP clients. routes.ts lists its routes. */
import { KvError } from '../../errors.ts';
import type { HttpAnswer, HttpHandler, HttpRequest } from '../http/exchange.ts';
import { ROUTES } from './routes.ts';
import { DoorCounters } from './routing/counters.ts';
import { HttpProblem, sendProblem } from './routing/problem.ts';
import type { DoorParts } from './routing/route.ts';
import { RouteTable } from './routing/route_table.ts';
import { runRoute } from './run_route.ts';

const PREFIX = '/v1/';
const TABLE = new RouteTable(ROUTES);

export interface RestOptions extends Omit<DoorParts, 'counters'> {
  /** Handles requests outside `/v1/`. */
  readonly others: HttpHandler;
  /** Logs an internal error. */
  readonly failed: (error: unknown, requestId: string | undefined) => void;
}

export function restDoor({ service, limits, ports, others, failed }: RestOptions): HttpHandler {
  const door = { service, limits, ports, counters: new DoorCounters(service, limits) };
  return (request, answer) => {
    if (!request.path.startsWith(PREFIX)) {
      others(request, answer);
      return;
    }
    respond(door, request, answer).catch((error: unknown) => {
      if (!(error instanceof HttpProblem || error instanceof KvError)) failed(error, answer.requestId);
      sendProblem(answer, error);
    });
  };
}

async function respond(door: DoorParts, request: HttpRequest, answer: HttpAnswer): Promise<void> {
  await runRoute(door, TABLE.find(request.method, request.path), request, answer);
}
