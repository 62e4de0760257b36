/**
 * Tests a real node with invalid requests and clients that stop reading. The node returns the right error
 * code and keeps serving other clients.
 */
import { Client, credentials, type ServiceError, status } from '@grpc/grpc-js';
import * as assert from 'uvu/assert';
import { AlarmRequest } from '../../../src/api/etcd/messages/cluster.ts';
import {
  Compare,
  PutRequest,
  RangeRequest,
  RequestOp,
  TxnRequest,
} from '../../../src/api/etcd/messages/kv.ts';
import { WatchCreateRequest, WatchRequest, WatchResponse } from '../../../src/api/etcd/messages/watch.ts';
import type { MessageType } from '../../../src/api/etcd/protobuf/message_type.ts';
import { ByteOutput } from '../../../src/api/http2/byte_output.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { type RunningServer, startKvorum } from './differential/servers.ts';

const PUT = '/etcdserverpb.KV/Put';
const RANGE = '/etcdserverpb.KV/Range';
const TXN = '/etcdserverpb.KV/Txn';
const WATCH = '/etcdserverpb.Watch/Watch';
const passThrough = (bytes: Buffer): Buffer => bytes;
const key = Buffer.from('k');

let node: RunningServer;
let client: Client;

function encoded<T extends object>(type: MessageType<T>, message: Partial<T>): Buffer {
  const out = new ByteOutput();
  type.encode(out, type.create(message));
  return out.copyFrom(0);
}

/** Makes a unary call and returns its status code and message. The message is empty for `OK`. */
function unaryCall(path: string, bytes: Buffer): Promise<[code: number, text: string]> {
  return new Promise((resolve) => {
    client.makeUnaryRequest(path, passThrough, passThrough, bytes, (error: ServiceError | null) => {
      resolve(error === null ? [status.OK, ''] : [error.code, error.details]);
    });
  });
}

function nestedTxn(depth: number): Buffer {
  let txn = TxnRequest.create({});
  for (let i = 0; i < depth; i++)
    txn = TxnRequest.create({ success: [RequestOp.create({ request_txn: txn })] });
  return encoded(TxnRequest, txn);
}

async function assertStillServing(): Promise<void> {
  assert.equal(await unaryCall(PUT, encoded(PutRequest, { key, value: key })), [status.OK, '']);
}

test.before(async () => {
  node = await startKvorum(100);
  client = new Client(node.url.replace('http://', ''), credentials.createInsecure(), {
    'grpc.max_send_message_length': -1,
  });
});

test('rejects gRPC requests with malformed protobuf, wrong wire types or too deep nesting', async () => {
  for (const [what, bytes] of [
    ['cut off', Buffer.from([0x0a, 5, 1])],
    ['field 0', Buffer.from([0x02, 0])],
    ['a number where bytes belong', Buffer.from([0x08, 1])],
    ['a group', Buffer.from([0x0b, 0x0c])],
  ] as const) {
    const [code, text] = await unaryCall(PUT, bytes);
    assert.is(code, status.INTERNAL, what);
    assert.match(text, 'error unmarshalling request', what);
  }
  assert.equal(await unaryCall(TXN, nestedTxn(3)), [status.OK, '']);
  assert.is((await unaryCall(TXN, nestedTxn(20)))[0], status.INVALID_ARGUMENT);
  assert.is((await unaryCall(TXN, nestedTxn(200)))[0], status.INTERNAL);
  await assertStillServing();
});

test('rejects gRPC requests with unknown enum values', async () => {
  const sort = 'etcdserver: invalid sort option';
  assert.equal(await unaryCall(RANGE, encoded(RangeRequest, { key, sort_order: 9 })), [
    status.INVALID_ARGUMENT,
    sort,
  ]);
  assert.equal(await unaryCall(RANGE, encoded(RangeRequest, { key, sort_target: -1 })), [
    status.INVALID_ARGUMENT,
    sort,
  ]);
  for (const wrong of [{ target: 9 }, { result: 9 }, { target: -3 }]) {
    const compare = [Compare.create({ key, ...wrong })];
    assert.is((await unaryCall(TXN, encoded(TxnRequest, { compare })))[0], status.INVALID_ARGUMENT);
  }
  const alarm = encoded(AlarmRequest, { action: 7 });
  assert.is((await unaryCall('/etcdserverpb.Maintenance/Alarm', alarm))[0], status.INVALID_ARGUMENT);
  await assertStillServing();
});

test('rejects oversized gRPC messages, keys and transactions', async () => {
  const message = encoded(PutRequest, { key, value: Buffer.alloc(32 * 1024 * 1024) });
  assert.is((await unaryCall(PUT, message))[0], status.RESOURCE_EXHAUSTED);
  const tooLarge = [status.INVALID_ARGUMENT, 'etcdserver: request is too large'];
  assert.equal(await unaryCall(PUT, encoded(PutRequest, { key: Buffer.alloc(70_000) })), tooLarge);
  assert.equal(await unaryCall(PUT, encoded(PutRequest, { key, value: Buffer.alloc(9_000_000) })), tooLarge);
  const success = Array.from({ length: 101 }, (_, i) =>
    RequestOp.create({ request_put: PutRequest.create({ key: Buffer.from(`k${i}`) }) }),
  );
  assert.equal(await unaryCall(TXN, encoded(TxnRequest, { success })), [
    status.INVALID_ARGUMENT,
    'etcdserver: too many operations in txn request',
  ]);
  await assertStillServing();
});

test('a gRPC watcher that stops reading blocks no other client and loses no events', async () => {
  const events = 600;
  const watch = client.makeBidiStreamRequest(WATCH, passThrough, passThrough);
  watch.on('error', () => undefined);
  const create_request = WatchCreateRequest.create({ key: Buffer.from('slow'), prev_kv: false });
  watch.write(encoded(WatchRequest, { create_request }));
  const parts: Buffer[] = [];
  watch.on('data', (part: Buffer) => parts.push(part));
  await eventually('created', () => (parts.length > 0 ? true : undefined));
  watch.pause();
  const value = Buffer.alloc(64 * 1024, 7);
  for (let i = 0; i < events; i++) {
    assert.equal(await unaryCall(PUT, encoded(PutRequest, { key: Buffer.from('slow'), value })), [
      status.OK,
      '',
    ]);
  }
  watch.resume();
  const seen = () => parts.flatMap((part) => WatchResponse.decode(part).events.map(({ kv }) => kv!.version));
  await eventually('all events', () => (seen().length >= events ? true : undefined));
  assert.equal(
    seen(),
    Array.from({ length: events }, (_, i) => i + 1),
  );
  watch.cancel();
});

test.after(async () => {
  client.close();
  await node.stop();
  await killAll();
});

test.run();
