/** Runs REST behind nginx: with the manual's configuration, and with nothing but `proxy_pass`. */
// needs: nginx
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../../src/foundation/observability/logger.ts';
import { type Server, startServer } from '../../../src/server/start_server.ts';
import type { ServiceCall } from '../../../src/service/pipeline.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { freePorts } from '../../support/free_ports.ts';
import { startNginx } from '../../support/nginx.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';

const binaries = requireBinaries(['nginx']);
const [manualPort = 0, plainPort = 0] = await freePorts(2);

let server: Server;
let nginx: ChildProcess;
let lastCall: ServiceCall | undefined;

/** `fetch` would normalize the path itself. */
async function send(
  port: number,
  method: string,
  path: string,
  body?: string,
  headers = {},
): Promise<IncomingMessage> {
  const sent = request({ host: '127.0.0.1', port, method, path, headers, agent: false, timeout: 10_000 });
  sent.on('timeout', () => sent.destroy());
  return (await once(sent.end(body), 'response'))[0];
}
const put = (key: string, value: string, headers = {}) =>
  send(manualPort, 'PUT', `/kvorum/v1/kv/${key}`, value, headers);

if (binaries !== undefined) {
  test.before(async () => {
    const folder = temporaryDirectory();
    server = await startServer({
      path: join(folder, 'node'),
      logger: silentLogger,
      config: {
        server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' },
        storage: { durability: 'os' },
      },
      middleware: [
        {
          begin: (call) => {
            lastCall = call;
          },
        },
      ],
    });
    await server.whenLed(10_000);
    const plain = `server { listen 127.0.0.1:${plainPort}; location / { proxy_pass http://${server.clientAddress}; } }`;
    nginx = await startNginx(binaries.nginx, server.clientAddress, manualPort, plain);
  });
  test.after(async () => {
    nginx.kill('SIGKILL');
    await server.stop();
  });

  test('delivers a watch event without buffering when behind nginx', async () => {
    for (const [port, prefix] of [
      [manualPort, '/kvorum'],
      [plainPort, ''],
    ] as const) {
      const events = await send(port, 'GET', `${prefix}/v1/watch?key=news`);
      let received = '';
      events.on('data', (part) => {
        received += part;
      });
      await put('news', `through ${port}`);
      await until(() => received.includes(`through ${port}`));
      events.destroy();
    }
  });

  test('preserves keys, and accepts the largest key and value, when behind nginx', async () => {
    const keys = ['a//b', 'a/../b', 'a%2Fc%3F%25', 'a+b%20c/', '%C3%A4'.repeat(32 * 1024)];
    for (const [at, key] of keys.entries()) {
      assert.is((await put(key, `value ${at}`)).statusCode, 200, `key ${at}`);
      const stored = await fetch(`http://${server.clientAddress}/v1/kv?key=${key.replace('+', '%2B')}`);
      assert.is(await stored.text(), `value ${at}`);
    }
    assert.is((await put('large', 'x'.repeat(8 << 20))).statusCode, 200);
    assert.is((await send(manualPort, 'PUT', '/kvorum//v1/kv/a', 'x')).statusCode, 404);
  });

  test('sees the address of the proxy, and the request id of the client or the proxy', async () => {
    const forged = { 'x-forwarded-for': '192.0.2.1', forwarded: 'for=192.0.2.1', 'x-request-id': 'mine' };
    await put('a', 'x', forged);
    assert.equal([lastCall?.caller?.address, lastCall?.context?.id], ['127.0.0.1', 'mine']);
    assert.match(String((await put('a', 'x')).headers['x-request-id']), /^[0-9a-f]{32}$/);
  });

  test('accepts browser requests only from the origin of the proxy', async () => {
    assert.is((await put('a', 'x', { origin: `http://127.0.0.1:${manualPort}` })).statusCode, 200);
    assert.is((await put('a', 'x', { origin: 'https://other.example' })).statusCode, 403);
  });
}

test.run();
