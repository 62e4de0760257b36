/** Tests the circuit breaker in isolation and in requests between nodes. */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { CircuitBreaker, PeerRpc } from '../../src/node/peers/peer_rpc.ts';
import { decodeRequest, encodeResponse, PEER_WRITE } from '../../src/wire/peer_codec.ts';
import type { Transport } from '../../transports/transport.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';

test('opens the circuit breaker for a second after five timeouts, then allows one probe at a time', () => {
  let nowMs = 0;
  const breaker = new CircuitBreaker(() => nowMs);
  for (let i = 0; i < 5; i++) {
    assert.ok(breaker.allowsCall(2));
    breaker.recordTimeout(2);
  }
  assert.not(breaker.allowsCall(2));
  assert.ok(breaker.allowsCall(3), 'others are not concerned');
  nowMs = 999;
  assert.not(breaker.allowsCall(2));
  nowMs = 1_000;
  assert.ok(breaker.allowsCall(2), 'one tries');
  assert.not(breaker.allowsCall(2), 'the others wait');
  breaker.recordTimeout(2);
  nowMs = 1_999;
  assert.not(breaker.allowsCall(2));
  nowMs = 2_000;
  assert.ok(breaker.allowsCall(2));
  nowMs = 2_500;
  breaker.recordTimeout(2);
  nowMs = 3_000;
  assert.ok(breaker.allowsCall(2), 'what times out of the calls before does not keep others from trying');
  breaker.reset(2);
  assert.ok(breaker.allowsCall(2) && breaker.allowsCall(2));
  for (let i = 0; i < 4; i++) breaker.recordTimeout(2);
  breaker.reset(2);
  breaker.recordTimeout(2);
  assert.ok(breaker.allowsCall(2), 'in a row');
});

test('stops calling an unresponsive peer until it answers or its connection is lost', async () => {
  let nowMs = 0;
  const sent: Uint8Array[] = [];
  const transport: Pick<Transport, 'send'> = {
    send: (_peer, parts) => {
      sent.push(Buffer.concat(parts));
      return true;
    },
  };
  const nobody = async (): Promise<Uint8Array> => new Uint8Array(0);
  const rpc = new PeerRpc(transport as Transport, () => nowMs, realPorts().random, nobody);
  const outcome = (call: Promise<Uint8Array>): Promise<string> =>
    call.then(
      () => 'answered',
      (error: unknown) => (error instanceof KvError ? `${error.code} ${error.maybeApplied}` : 'else'),
    );
  const call = (): Promise<string> => outcome(rpc.call(2, PEER_WRITE, new Uint8Array(1), 100));
  const silent = async (): Promise<void> => {
    const calls = Array.from({ length: 5 }, call);
    nowMs += 100;
    rpc.sweep();
    assert.equal(await Promise.all(calls), Array(5).fill('TIMEOUT true'));
  };
  await silent();
  const before = sent.length;
  assert.is(await call(), 'UNAVAILABLE false');
  assert.is(sent.length, before, 'nothing was sent');
  nowMs += 1_000;
  const tries = call();
  assert.is(await call(), 'UNAVAILABLE false');
  const { id } = decodeRequest(sent.at(-1) as Uint8Array);
  rpc.onResponse(2, Buffer.concat(encodeResponse({ id, ok: false, error: new KvError('NOT_LEADER', 'no') })));
  assert.is(await tries, 'NOT_LEADER false', 'an error is an answer');
  await silent();
  assert.is(await call(), 'UNAVAILABLE false');
  const late = Buffer.concat(encodeResponse({ id, ok: true, body: new Uint8Array(1) }));
  rpc.onResponse(3, late);
  assert.is(await call(), 'UNAVAILABLE false', 'another peer has answered');
  rpc.onResponse(2, late);
  const impatient = Array.from({ length: 20 }, call);
  rpc.onResponse(2, late);
  nowMs += 100;
  rpc.sweep();
  await Promise.all(impatient);
  // The peer answered while those waited, so the circuit is still closed, and these calls are sent.
  await silent();
  rpc.onDisconnect(2);
  const after = call();
  assert.is(decodeRequest(sent.at(-1) as Uint8Array).operation, PEER_WRITE);
  rpc.close();
  assert.is(await after, 'UNAVAILABLE true');
});

test('treats a peer as having tracing off when its status response is not JSON', async () => {
  let request: Uint8Array = new Uint8Array(0);
  const transport: Pick<Transport, 'send'> = {
    send: (_peer, parts) => {
      request = Buffer.concat(parts);
      return true;
    },
  };
  const rpc = new PeerRpc(
    transport as Transport,
    () => 0,
    realPorts().random,
    async () => request,
  );
  rpc.probeTracing(2);
  const response = { id: decodeRequest(request).id, ok: true, body: Buffer.from('{') } as const;
  rpc.onResponse(2, Buffer.concat(encodeResponse(response)));
  await turns(2);
  assert.not(rpc.isTracing(2));
});

test.run();
