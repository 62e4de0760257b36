/** Tests that an HTTP request's body may take longer than a minute while it keeps arriving. */
import { request as requestHttp1 } from 'node:http';
import { connect as connectHttp2 } from 'node:http2';
import type { Writable } from 'node:stream';
import * as assert from 'uvu/assert';
import { EtcdApi } from '../../src/api/etcd/etcd_api.ts';
import { http1Server } from '../../src/api/http/http1.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { test } from '../support/suite.ts';
import { blockFor, testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep } from '../support/waiting.ts';
import { FakeService } from './fake_service.ts';

useVirtualTime({ paced: true });

const PATH = '/v3/kv/range';

interface Upload {
  readonly body: Writable;
  /** The response's status, or 0 if the node ended the request without one. */
  readonly status: Promise<number>;
}

const VERSIONS: Record<string, (url: string) => Upload> = {
  'HTTP/1.1': (url) => {
    const body = requestHttp1(url + PATH, { method: 'POST', agent: false });
    const status = new Promise<number>((resolve) => {
      body.on('response', (response) => resolve(response.resume().statusCode ?? 0));
      body.on('error', () => resolve(0));
    });
    return { body, status };
  },
  'HTTP/2': (url) => {
    const session = connectHttp2(url);
    const body = session.request({ ':method': 'POST', ':path': PATH });
    const status = new Promise<number>((resolve) => {
      body.on('response', (headers) => resolve(headers[':status'] ?? 0));
      body.on('error', () => resolve(0)).on('close', () => resolve(0));
    });
    return { body, status: status.finally(() => session.destroy()) };
  },
};

/** Sends a part every 20 s, for 100 s. */
async function statusAfterSending(start: (url: string) => Upload, partBytes: number): Promise<number> {
  const { server: config, limits } = parseConfig({});
  const options = { service: new FakeService(), config, limits, ports: testPorts, closeTimeoutMs: 100 };
  const api = new EtcdApi({ ...options, http1: http1Server });
  try {
    const { body, status } = start(`http://${await api.listen('127.0.0.1:0')}`);
    for (let part = 0; part < 5; part++) {
      await Promise.race([status, new Promise((resolve) => body.write(' '.repeat(partBytes), resolve))]);
      await sleep(20);
      blockFor(20_000);
      await sleep(2);
    }
    body.end('{"key":"YQ=="}');
    return await status;
  } finally {
    await api.close();
  }
}

for (const [version, start] of Object.entries(VERSIONS)) {
  test(`serves an ${version} request when its body arrives slowly but steadily`, async () =>
    assert.is(await statusAfterSending(start, 400_000), 200));

  test(`ends an ${version} request when its body only trickles`, async () =>
    assert.is(await statusAfterSending(start, 1), version === 'HTTP/2' ? 0 : 408));
}

test.run();
