/**
 * A `fetch` that sends REST requests over NATS. Each route maps to the call of the same name, and its
 * parameters become fields.
 */
import { createInbox, headers, type Msg, type NatsConnection } from '@nats-io/transport-node';
import { ROUTE_BY_CALL } from '../../../src/api/nats/json_calls.ts';
import { RouteTable } from '../../../src/api/rest/routing/route.ts';
import { subjectsOf } from '../../../src/foundation/nats/subjects.ts';

export type Fetch = (
  url: string,
  init: { readonly method: string; readonly headers: Record<string, string>; readonly body?: string },
) => Promise<Response>;

const ROUTE_TABLE = new RouteTable([...ROUTE_BY_CALL.values()]);
const CALL_BY_ROUTE = new Map([...ROUTE_BY_CALL].map(([name, route]) => [route, name]));

export function natsFetch(connection: NatsConnection, timeout = 10_000): Fetch {
  const { call } = subjectsOf('main');
  return async (url, { method, body, headers: { authorization } }) => {
    const json = headers();
    json.set('Content-Type', 'application/json');
    if (authorization !== undefined) json.set('Authorization', authorization);
    const { pathname, searchParams } = new URL(url);
    const query = Object.fromEntries(searchParams);
    if (pathname === '/v1/watch') {
      const inbox = createInbox();
      const messages = connection.subscribe(inbox)[Symbol.asyncIterator]();
      connection.publish(call('watch'), JSON.stringify(query), { reply: inbox, headers: json });
      const first: Msg = (await messages.next()).value;
      return first.reply ? new Response(eventStream(first, messages)) : responseOf(first);
    }
    const { route, path } = ROUTE_TABLE.find(method, pathname);
    const fields = { ...query, ...Object.fromEntries(path), ...(route.bytes && { value: body }) };
    const payload = route.body === undefined ? JSON.stringify(fields) : body;
    return responseOf(
      await connection.request(call(CALL_BY_ROUTE.get(route)!), payload, { timeout, headers: json }),
    );
  };
}

function responseOf({ data, headers: got }: Msg): Response {
  const status = Number(got?.get('Nats-Service-Error-Code') || 200);
  const revision = got?.get('kvorum-revision');
  return new Response(Buffer.from(data), {
    status,
    headers: revision ? { 'kvorum-revision': revision } : {},
  });
}

/** Streams the messages as server-sent events until the reader cancels. */
function eventStream(first: Msg, rest: AsyncIterator<Msg>): ReadableStream {
  let message = first;
  return new ReadableStream({
    async pull(controller) {
      message.respond();
      const text = message.data.length === 0 ? ': heartbeat' : `data: ${message.string()}`;
      controller.enqueue(Buffer.from(`${text}\n\n`));
      message = (await rest.next()).value;
    },
    cancel: async () => void (await rest.return?.()),
  });
}
