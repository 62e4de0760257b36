/** Tests that large requests are parsed one at a time, whichever door they came through. */

import { once } from 'node:events';
import { connect, constants } from 'node:http2';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import { queueParse } from '../../src/api/admission/parse_queue.ts';
import { RequestBudget } from '../../src/api/admission/request_budget.ts';
import { EtcdApi } from '../../src/api/etcd/etcd_api.ts';
import { PutRequest } from '../../src/api/etcd/messages/kv.ts';
import { http1Server } from '../../src/api/http/http1.ts';
import { ByteOutput } from '../../src/api/http2/byte_output.ts';
import { restApi } from '../../src/api/rest/rest_api.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { SMALL_REQUEST_BYTES } from '../../src/wire/client/client_frames.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { settled, TestTime } from '../support/test_time.ts';
import { turns, until } from '../support/waiting.ts';
import { sendHttp } from '../system/bad_input/clients/http.ts';
import { u32 } from './etcd/h2_server.ts';
import { FakeService } from './fake_service.ts';

const LARGE = 'AAAA'.repeat(SMALL_REQUEST_BYTES / 2);

test('yields after each slow parse step, without starting the next request in between', async () => {
  const time = new TestTime();
  const ports = time.ports();
  const steps: string[] = [];
  const long = (name: string) => () => {
    time.nowMs += 500;
    return steps.push(name);
  };
  const results = ['a', 'b'].map((name) =>
    queueParse(ports, { decode: long(`decode ${name}`), parse: long(`parse ${name}`) }),
  );
  for (let count = 1; count <= 4; count++) {
    await settled();
    assert.is(steps.length, count);
    await time.advance(5);
  }
  assert.equal(steps, ['decode a', 'parse a', 'decode b', 'parse b']);
  assert.equal(await Promise.all(results), [2, 4]);
});

test('parses one small request per event loop turn, even after a failing or long-running one', async () => {
  const ports = new TestTime().ports();
  let begun = 0;
  const queue = (parse: () => unknown) => queueParse(ports, { decode: () => begun++, parse });
  const failed = queue(() => JSON.parse('{')).catch((error: Error) => error.name);
  void queue(() => new Promise(() => undefined));
  const last = queue(() => 'last');
  assert.is(await failed, 'SyntaxError');
  assert.is(begun, 1);
  await turns(1);
  assert.ok(begun < 3);
  assert.is(await last, 'last');
});

test('drops a request from the parse queue as soon as its client disconnects', async () => {
  const time = new TestTime();
  const ports = time.ports();
  await queueParse(ports, { decode: Date.now, parse: () => (time.nowMs += 500) });
  let abort = (): void => undefined;
  const queued = new WeakRef({ decode: () => assert.unreachable('it was decoded'), parse: () => 0 });
  const result = queueParse(ports, queued.deref()!, { onAborted: (run) => (abort = run) });
  abort();
  assert.is(await codeOf(result), 'CANCELLED');
  await turns(1);
  setFlagsFromString('--expose-gc');
  runInNewContext('gc')();
  assert.is(queued.deref(), undefined);
});

test('queues large REST, gateway and gRPC requests for parsing, but not small ones', async () => {
  const time = new TestTime();
  const ports = time.ports();
  const service = new FakeService();
  const { server: config, limits } = parseConfig({});
  const requests = new RequestBudget({ limitBytes: limits.maxCommandBytes }, ports.timers);
  const door = new EtcdApi({
    ...{ service, config, limits, ports, requests, http1: http1Server },
    moreHttp: (others) => restApi({ service, limits, ports, others, onError: console.error }),
  });
  const address = await door.listen('127.0.0.1:0');
  const session = connect(`http://${address}`);
  const post = async (path: string, json: object) =>
    (await sendHttp(address, path, { method: 'POST', body: JSON.stringify(json) })).status;
  const overGrpc = async (value: string) => {
    const out = new ByteOutput();
    PutRequest.encode(out, PutRequest.create({ key: Buffer.from('k'), value: Buffer.from(value) }));
    const path = '/etcdserverpb.KV/Put';
    const stream = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' });
    stream.end(Buffer.concat([Uint8Array.of(0), u32(out.view().length), out.view()]));
    return (await once(stream.resume(), 'response'))[0][':status'];
  };
  const putEverywhere = (value: string) =>
    Promise.all([
      post('/v1/txn', { then: [{ type: 'put', key: 'k', value }] }),
      post('/v3/kv/put', { key: btoa('k'), value }),
      overGrpc(value),
    ]);
  const holdQueue = () => queueParse(ports, { decode: Date.now, parse: () => (time.nowMs += 500) });
  try {
    await holdQueue();
    const before = service.store.revision;
    const large = putEverywhere(LARGE);
    await until(() => requests.heldBytes > 6 * SMALL_REQUEST_BYTES, 'the large requests have arrived');
    assert.equal(await putEverywhere('AAAA'), [200, 200, 200]);
    assert.is(service.store.revision, before + 3);
    await time.advance(5);
    assert.equal(await large, [200, 200, 200]);
    assert.is(service.store.revision, before + 6);

    await holdQueue();
    const body = JSON.stringify({ then: [{ type: 'put', key: 'k', value: LARGE }] });
    const abandoned = [
      ['/v1/txn', body],
      ['/v3/kv/put', JSON.stringify({ key: btoa('k'), value: LARGE })],
    ].map(([path, json]) => session.request({ ':method': 'POST', ':path': path }).end(json));
    await until(() => requests.heldBytes > 2 * LARGE.length, 'the next ones have arrived');
    await putEverywhere('AAAA');
    for (const stream of abandoned) stream.close(constants.NGHTTP2_CANCEL);
    await until(() => requests.heldBytes === 0, 'their clients have gone');
    await time.advance(5);
    await putEverywhere(LARGE);
    assert.is(service.store.revision, before + 12);
  } finally {
    session.destroy();
    await door.close();
  }
});

test.run();
