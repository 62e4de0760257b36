/**
 * Tests requests whose cost is out of proportion to their size, and large ones from callers without a login,
 * on every protocol, against a node with a heap of 256 MiB.
 */
// needs: nats-server
import { readFileSync } from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { connect as connectNats } from '@nats-io/transport-node';
import * as assert from 'uvu/assert';
import { connect } from '../../../../src/index.ts';
import { ByteWriter } from '../../../../src/wire/bytes/varint.ts';
import { CREDENTIALS } from '../../../../src/wire/client/call_layouts.ts';
import { writeWatch } from '../../../../src/wire/client/client_codec.ts';
import { OPCODE } from '../../../../src/wire/client/client_frames.ts';
import { decodeError } from '../../../../src/wire/error_codec.ts';
import { getFields, RawClient, toStoredKey } from '../../../api/raw_client.ts';
import { requireBinaries } from '../../../support/binaries.ts';
import { NatsServer } from '../../../support/nats_server.ts';
import { codeOf } from '../../../support/outcomes.ts';
import { killAll, temporaryDirectory } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { eventually, until } from '../../../support/waiting.ts';
import { RawConnection } from '../clients/connection.ts';
import { logIn, sendHttp } from '../clients/http.ts';
import { grpcMessage } from '../clients/http2.ts';
import { sendNats } from '../clients/nats.ts';
import { ROOT, Target } from '../target.ts';

const MIB = 1024 * 1024;
const binaries = requireBinaries(['nats-server']);
const audit = join(temporaryDirectory(), 'audit');
let nats: NatsServer;
let target: Target;
let token: string;

const filled = (item: string | number[], sizeBytes: number): Buffer =>
  Buffer.alloc(
    sizeBytes - (sizeBytes % item.length),
    typeof item === 'string' ? item : Uint8Array.from(item),
  );
const emptyOperations = (list: string, sizeBytes: number): string =>
  `{"${list}":[${filled('{},', sizeBytes)}{}]}`;
const login = (asRoot: boolean): Record<string, string> =>
  asRoot ? { authorization: `Bearer ${token}` } : {};
/** A transaction of ranges with an empty key, behind the timeout of a WRITE request. */
const binaryTxn = (count: number): Buffer =>
  Buffer.concat([
    Uint8Array.of(0, 1, 2, 0, 0),
    new ByteWriter().varint(count).finish(),
    filled([3, 0, 0], 3 * count),
    Uint8Array.of(0),
  ]);

async function post(path: string, body: string, asRoot: boolean): Promise<string> {
  const { text } = await sendHttp(target.clients, path, {
    method: 'POST',
    body,
    headers: { ...login(asRoot), connection: 'keep-alive' },
  });
  const { code, message } = JSON.parse(text);
  return message ?? code;
}

function overGrpc(message: Buffer, asRoot: boolean, gzip = false): Promise<string> {
  const session = connectHttp2(`http://${target.clients}`, { maxSessionMemory: 100 });
  const bytes = gzip ? gzipSync(message, { level: 1 }) : message;
  const fields = { ':method': 'POST', ':path': '/etcdserverpb.KV/Txn', 'content-type': 'application/grpc' };
  const stream = session.request({
    ...fields,
    ...login(asRoot),
    'grpc-encoding': gzip ? 'gzip' : 'identity',
  });
  stream.end(grpcMessage(bytes, gzip ? 1 : 0));
  return new Promise<string>((resolve, reject) => {
    session.on('error', reject);
    stream.on('error', reject).on('response', (head) => resolve(String(head['grpc-message'])));
  }).finally(() => session.destroy());
}

async function overNats(
  call: string,
  data: Uint8Array | string,
  asRoot: boolean,
): Promise<string | undefined> {
  const client = await connectNats({ servers: nats.address });
  const fields = {
    ...login(asRoot),
    ...(typeof data === 'string' && { 'Content-Type': 'application/json' }),
  };
  const answer = sendNats(client, { call, data, fields }, 30_000);
  return (await answer.finally(() => client.close())).headers?.get('Kvorum-Code');
}

async function dial(asRoot: boolean): Promise<RawClient> {
  const client = new RawClient(target.clients);
  await client.hello();
  if (asRoot) {
    client.send(OPCODE.AUTHENTICATE, 1, (out) => CREDENTIALS.write(out.varint(0), { token }));
    await client.next(1);
  }
  return client;
}

/** Returns the error of a write, after checking that the connection still serves a get. */
async function overTcp(payload: Buffer, asRoot: boolean): Promise<string> {
  const client = await dial(asRoot);
  client.send(OPCODE.WRITE, 2, (out) => void out.raw(payload));
  client.send(OPCODE.GET, 3, getFields('a'));
  const [refusal, get] = [await client.next(2), await client.next(3)];
  client.socket.destroy();
  assert.is(get.opcode, asRoot ? OPCODE.RESULT : OPCODE.ERROR);
  return decodeError(refusal.reader).code;
}

const heldBytes = async (): Promise<number> => (await target.metrics()).get('kvorum_requests_held_bytes')!;

/** Opens a connection that sends the start of a request and then waits. */
function begin(head: string, body: Buffer): RawConnection {
  const upload = new RawConnection(target.clients);
  upload.socket.write(Buffer.concat([Buffer.from(head), body]));
  return upload;
}
const putHead = (fields: string): string =>
  `PUT /v1/kv/big HTTP/1.1\r\nhost: ${target.clients}\r\n${fields}content-length: ${32 * MIB}\r\n\r\n`;

if (binaries !== undefined) {
  test.before(async () => {
    nats = await NatsServer.start(binaries['nats-server'], `max_payload: ${8 * MIB}`);
    const env = { KVORUM_NODE_MAX_PENDING_BYTES: '16MiB' };
    target = await Target.start({
      rights: true,
      heapMib: 256,
      env,
      args: ['--nats', nats.address, '--audit-dir', audit],
    });
    token = await logIn(target.clients, ROOT);
    await eventually('the node to serve NATS', async () => (await overNats('status', '', false)) ?? true);
  });
  test.after(async () => {
    killAll();
    await nats.stop();
  });

  for (const asRoot of [false, true]) {
    const [code, text] = asRoot
      ? ['TOO_MANY_OPERATIONS', 'etcdserver: too many operations in txn request']
      : ['USER_EMPTY', 'etcdserver: user name is empty'];
    test(`returns ${code} on every protocol for a request with millions of empty operations`, async () => {
      assert.is(await post('/v1/txn', emptyOperations('then', 3 * MIB), asRoot), code);
      assert.is(await post('/v1/batch', emptyOperations('operations', 200_000), asRoot), code);
      assert.is(await post('/v3/kv/txn', emptyOperations('success', 24 * MIB), asRoot), text);
      assert.is(await post('/v3/watch', String(filled('{}\n', 8 * MIB)), asRoot), text);
      assert.is(await overGrpc(filled([0x12, 0], 16 * MIB), asRoot), text);
      assert.is(await overGrpc(filled([0x12, 0], 16 * MIB), asRoot, true), text);
      assert.is(await overTcp(binaryTxn(5_000_000), asRoot), code);
      assert.is(await overNats('txn', emptyOperations('then', 7 * MIB), asRoot), code);
      assert.is(await overNats('write', binaryTxn(2_000_000), asRoot), code);
    });
  }

  test('audits the rejection of a large request on every protocol', async () => {
    await eventually('the records', () => {
      const lines = readFileSync(join(audit, 'audit-001.jsonl'), 'utf8').split('\n');
      const doors = lines
        .filter((line) => line.includes('largeRequest'))
        .map((line) => /"(kvorum|grpc|json|rest|nats)"/.exec(line)?.[1]);
      assert.equal([...new Set(doors)].sort(), ['grpc', 'json', 'kvorum', 'nats', 'rest']);
      return true;
    });
  });

  test('returns only an authentication error to an anonymous caller, even for an invalid write', async () => {
    assert.is(await post('/v1/txn', '{"then": 1', false), 'USER_EMPTY');
    assert.is(await overNats('put', '{"kee": "a"}', false), 'USER_EMPTY');
    assert.is(await overNats('put', '{"kee": "a"}', true), 'INVALID_ARGUMENT');
  });

  test('rejects an unauthenticated upload before it ends, and buffers none of it', async () => {
    const upload = begin(putHead(''), Buffer.alloc(MIB));
    await until(() => upload.received.startsWith('HTTP/1.1 401'), 'the refusal');
    assert.is(await heldBytes(), 0);
    upload.socket.destroy();
  });

  test('rejects an unauthenticated HTTP/2 upload after it ends, and buffers none of it', async () => {
    const session = connectHttp2(`http://${target.clients}`);
    const stream = session.request({ ':method': 'PUT', ':path': '/v1/kv/big' });
    let status: number | undefined;
    stream.on('response', (head) => (status = head[':status'])).resume();
    // More than the stream's window, so the node has read most of it.
    await new Promise((resolve) => stream.write(Buffer.alloc(4 * MIB), resolve));
    await eventually('the upload to be dropped', async () => ((await heldBytes()) === 0 ? true : undefined));
    assert.is(status, undefined);
    stream.end();
    await until(() => stream.closed, 'the response');
    session.close();
    assert.is(status, 401);
  });

  test('limits unfinished uploads across all APIs, and still serves small requests', async () => {
    const head = putHead(`authorization: Bearer ${token}\r\n`);
    // The budget is 56 MiB.
    const uploads = [begin(head, Buffer.alloc(27 * MIB)), begin(head, Buffer.alloc(27 * MIB))];
    await eventually('the uploads to arrive', async () =>
      (await heldBytes()) >= 54 * MIB ? true : undefined,
    );
    const third = begin(head, Buffer.alloc(3 * MIB));
    await until(() => third.received.startsWith('HTTP/1.1 429'), 'the refusal');
    // A client that is still sending would see a reset instead of the refusal.
    assert.not.ok(await new Promise((resolve) => third.socket.write(Buffer.alloc(29 * MIB), resolve)));
    third.socket.write(`GET /v1/kv/big HTTP/1.1\r\nhost: ${target.clients}\r\n\r\n`);
    await until(() => third.received.includes('HTTP/1.1 401'), 'the next response');
    assert.is(await overTcp(binaryTxn(5_000_000), true), 'OVERLOADED');
    assert.match(await overGrpc(filled([0x12, 0], 16 * MIB), true), 'too many requests');
    assert.is(await overTcp(binaryTxn(1_000_000), true), 'TOO_MANY_OPERATIONS', 'one that still fits');
    assert.is(await post('/v1/txn', '{"then": 1}', true), 'INVALID_ARGUMENT');
    for (const { socket } of [...uploads, third]) socket.destroy();
    await eventually('the memory to be released', async () => ((await heldBytes()) === 0 ? true : undefined));
    const store = await target.connect();
    await store.put('big', Buffer.alloc(8 * MIB));
    await store.delete('big');
    await store.close();
  });

  test('rejects a base64 field that consists of megabytes of line breaks', async () => {
    const body = JSON.stringify({ key: `${'\n'.repeat(4 * MIB)}!` });
    assert.is(await post('/v3/kv/range', body, true), 'etcdserver: key: invalid base64');
  });

  test('rejects a watch from a past revision when its range bound exceeds the key size limit', async () => {
    const client = await dial(true);
    const [short, long] = [toStoredKey('a'), toStoredKey('a'.repeat(70_000))];
    for (const [start, end] of [
      [long, undefined],
      [long, toStoredKey('b')],
      [short, long],
    ] as const) {
      client.send(OPCODE.WATCH, 2, (out) =>
        writeWatch(out.varint(0).varint(MIB), { start, end, fromRevision: 1, prevKv: false }),
      );
      assert.is((await client.nextError(2)).code, 'KEY_TOO_LARGE');
    }
    client.socket.destroy();
  });

  test('ends pipelined watches when their connection closes', async () => {
    const request = `GET /v1/watch?prefix=a HTTP/1.1\r\nhost: ${target.clients}\r\nauthorization: Bearer ${token}\r\n\r\n`;
    const watches = async (): Promise<number> => (await target.metrics()).get('kvorum_watches')!;
    const { socket } = begin(request.repeat(5), Buffer.alloc(0));
    await eventually('the watches to open', async () => ((await watches()) === 5 ? true : undefined));
    socket.destroy();
    await eventually('the watches to end', async () => ((await watches()) === 0 ? true : undefined));
  });

  test('answers 1,000 pipelined requests in order', async () => {
    const numbers = Array.from({ length: 1_000 }, (_, at) => `n${at}`);
    const requests = numbers.map((id) => `GET /livez HTTP/1.1\r\nhost: a\r\nx-request-id: ${id}\r\n\r\n`);
    const client = begin(requests.join(''), Buffer.alloc(0));
    await until(() => client.received.includes('n999'), 'the last answer');
    assert.equal(client.received.match(/(?<=x-request-id: )n\d+/g), numbers);
    client.socket.destroy();
  });

  test('counts only permitted calls against the rate quota of a prefix', async () => {
    const root = await target.connect();
    await root.auth.addUser('other', 'password');
    await root.maintenance.setQuota('witness/', { maxRequestsPerSecond: 1 });
    const other = await connect({ endpoints: [target.clients], user: 'other', password: 'password' });
    const get = async (asRoot: boolean): Promise<number> =>
      (await sendHttp(target.clients, '/v1/kv/witness/1', { headers: login(asRoot) })).status;
    await eventually('the quota to be in force', async () => ((await get(true)) === 429 ? true : undefined));
    for (let round = 0; round < 3; round++) {
      assert.is(await get(false), 401);
      assert.is(await codeOf(() => other.put('witness/1', 'x')), 'PERMISSION_DENIED');
      assert.is(await codeOf(() => other.range({ prefix: 'w' })), 'PERMISSION_DENIED');
    }
    await eventually('the owner to be served between denied calls', async () => {
      await Promise.all([get(false), get(false)]);
      return (await get(true)) === 200 ? true : undefined;
    });
    await root.maintenance.removeQuota('witness/');
    await Promise.all([root.close(), other.close()]);
  });

  test('keeps its data and serves other clients after request floods', () =>
    target.checkUnharmed({ maxGrowthBytes: 512 * MIB }));
}

test.run();
