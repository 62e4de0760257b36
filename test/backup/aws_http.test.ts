/** Tests that a request to an object store times out only when its transfer stalls. */
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { exchange, type HttpResponse } from '../../src/backup/targets/aws_http.ts';
import type { Timers } from '../../src/foundation/ports.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

/** Keeps the timers that are set, and fires them on demand. */
class HeldTimers {
  readonly set = new Set<{ readonly run: () => void }>();
  readonly timers: Timers = {
    ...realPorts().timers,
    after: (_, run) => {
      const timer = { run };
      this.set.add(timer);
      return { cancel: () => void this.set.delete(timer) };
    },
  };

  /** Resolves when `act` has caused the running timer to be replaced. */
  async restartedBy(act: () => void): Promise<void> {
    const [before] = this.set;
    act();
    await until(() => !this.set.has(before!), 'a new timer', 5_000);
  }
}

async function withExchange(
  body: Uint8Array | undefined,
  use: (
    held: HeldTimers,
    request: IncomingMessage,
    response: ServerResponse,
    result: Promise<HttpResponse>,
  ) => Promise<void>,
): Promise<void> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const url = new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}/`);
  const held = new HeldTimers();
  const options = { timers: held.timers, ca: undefined, signal: new AbortController().signal };
  const result = exchange({ method: 'PUT', url, headers: {}, body, timeoutMs: 1 }, options);
  const settled = Promise.allSettled([result]);
  try {
    const [request, response] = await once(server, 'request');
    await use(held, request, response, result);
  } finally {
    server.close().closeAllConnections();
    await settled;
  }
  assert.is(held.set.size, 0);
}

test('restarts the timeout when a download makes progress, and fails when it stalls', () =>
  withExchange(undefined, async (held, _, response, result) => {
    for (const part of ['one', 'two']) await held.restartedBy(() => response.write(part));
    for (const { run } of held.set) run();
    assert.match(await result.then(() => 'finished', String), /timed out|aborted/);
  }));

test('restarts the timeout when an upload makes progress', () => {
  const body = Buffer.alloc(32 * 1024 * 1024, 'pattern');
  return withExchange(body, async (held, request, response, result) => {
    assert.is(request.headers['content-length'], String(body.length));
    const received = buffer(request);
    await held.restartedBy(() => undefined);
    assert.ok(body.equals(await received));
    response.end('stored');
    assert.is(String((await result).bytes), 'stored');
  });
});

test.run();
