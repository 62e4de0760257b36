/**
 * Regression test: a restarted node matched a response meant for its previous incarnation to a new request.
 * Peer request ids started at 1 after every restart, and the transport routes only by peer. As a result, a
 * follower's clients received each other's results.
 */

import * as assert from 'uvu/assert';
import { PeerRpc } from '../../../src/node/peers/peer_rpc.ts';
import { SeededRandom } from '../../../src/sim/core/seeded_random.ts';
import { FRAME_RESPONSE, PEER_STATUS } from '../../../src/wire/peer_codec.ts';
import type { Transport } from '../../../transports/transport.ts';
import { test } from '../../support/suite.ts';

/** Returns a transport that records the frames sent. */
function recordingTransport(sent: Uint8Array[]): Transport {
  return {
    start: async () => 'nowhere',
    setPeer: () => undefined,
    removePeer: () => undefined,
    send(_to, parts) {
      sent.push(Buffer.concat(parts));
      return true;
    },
    flush: () => undefined,
    stats: () => ({
      framesSent: 0,
      framesReceived: 0,
      framesDropped: 0,
      bytesSent: 0,
      bytesReceived: 0,
      queuedBytes: 0,
    }),
    close: async () => undefined,
  };
}

function neverResponds(): Promise<Uint8Array> {
  return new Promise(() => undefined);
}

test("ignores a peer's response to a request that was sent before the node restarted", async () => {
  const nowMs = (): number => 0;
  const asked: Uint8Array[] = [];
  const before = new PeerRpc(recordingTransport(asked), nowMs, new SeededRandom('first life'), neverResponds);
  void before.call(2, PEER_STATUS, Uint8Array.of(1), 1_000).catch(() => undefined);
  // The peer is slow and responds only after the requesting node has restarted.
  const answers: Uint8Array[] = [];
  const other = new PeerRpc(recordingTransport(answers), nowMs, new SeededRandom('other node'), async () =>
    Uint8Array.of(111),
  );
  other.onRequest(1, asked[0]!);
  await new Promise((resolve) => setImmediate(resolve));
  assert.is(answers[0]![0], FRAME_RESPONSE);

  const again: Uint8Array[] = [];
  const now = new PeerRpc(recordingTransport(again), nowMs, new SeededRandom('second life'), neverResponds);
  const answer = now.call(2, PEER_STATUS, Uint8Array.of(2), 1_000);
  now.onResponse(2, answers[0]!);
  const first = await Promise.race([answer, Promise.resolve('nothing')]);
  assert.is(first, 'nothing');

  other.onRequest(1, again[0]!);
  await new Promise((resolve) => setImmediate(resolve));
  now.onResponse(2, answers[1]!);
  assert.equal([...(await answer)], [111]);
});

test.run();
