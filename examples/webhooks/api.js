/** The HTTP API, which every member serves. */
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { DAY_MS } from './delivery.js';

const STATUS_OF = { INVALID_ARGUMENT: 400, COMPACTED: 410 };

export function api(store, { hooks, events }, receivers) {
  const routes = {
    async 'POST webhooks'({ tenant, request }) {
      if (!(request.headers['content-length'] <= 65_536))
        return [413, { error: 'give a length up to 64 KiB' }];
      const payload = await text(request);
      JSON.parse(payload); // The receiver gets the caller's own text, once it is known to be JSON.
      const key = request.headers['idempotency-key'] || randomUUID();
      const id = `${tenant}/${key}`;
      await store.transaction(async (tx) => {
        const { outcome } = await hooks.in(tx).add(payload, { id, group: tenant, rememberMs: DAY_MS });
        if (outcome === 'added') tx.add(['totals', tenant, 'accepted']);
      });
      return [202, { key }];
    },
    async 'GET webhooks'({ tenant, query, signal }) {
      const id = `${tenant}/${query.get('key') ?? ''}`;
      // In this order, a job that ends between the two reads is found.
      const job = query.has('wait')
        ? await hooks.wait(id, { timeoutMs: 30_000, signal })
        : ((await hooks.get(id)) ?? (await hooks.getDone(id)));
      if (!job) return [404, { error: 'unknown key' }];
      const { state, attempts, progress, error, result } = job;
      return [200, { state, attempts, progress, error, result }];
    },
    async 'GET totals'({ tenant }) {
      const read = async (name) => [name, (await store.get(['totals', tenant, name])) ?? 0];
      return [200, Object.fromEntries(await Promise.all(['accepted', 'delivered', 'rejected'].map(read)))];
    },
    async 'GET events'({ tenant, request, response, signal }) {
      const after = request.headers['last-event-id'] || undefined;
      await events.read({ after, limit: 1 }); // Rejects a bad position before the headers are sent.
      response.writeHead(200, { 'content-type': 'text/event-stream' }).flushHeaders();
      for await (const { position, value } of events.follow({ after, signal }))
        if (value.tenant === tenant && !response.write(`id: ${position}\ndata: ${JSON.stringify(value)}\n\n`))
          await once(response, 'drain', { signal });
    },
  };

  async function route(request, response) {
    const { pathname, searchParams: query } = new URL(request.url, 'http://localhost');
    const [, tenant, name] = /^\/([^/]+)\/(\w+)$/.exec(pathname) ?? [];
    const handler = routes[`${request.method} ${name}`];
    if (!handler || !Object.hasOwn(receivers, tenant)) return [404, { error: 'unknown tenant or route' }];
    const closed = new AbortController();
    response.once('close', () => closed.abort());
    return handler({ tenant, query, request, response, signal: closed.signal });
  }

  return async (request, response) => {
    const answer = await route(request, response).catch((error) => [
      error instanceof SyntaxError ? 400 : (STATUS_OF[error.code] ?? 503),
      { error: error.message },
    ]);
    if (response.headersSent) response.end();
    else response.writeHead(answer[0], { 'content-type': 'application/json' }).end(JSON.stringify(answer[1]));
  };
}
