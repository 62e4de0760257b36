/**
 * Fuzzes the peer protocol. Mutated handshakes and frames arrive over real sockets in arbitrary chunks,
 * trickled or left half-open. A real node also receives mutated frames of every kind.
 *
 * The node must drop the sender's connection, deliver nothing without a valid hello, and keep serving other
 * peers.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import type { Service } from '../../../../src/service/service.ts';
import { ByteReader, ByteWriter } from '../../../../src/wire/bytes/varint.ts';
import { STATUSES } from '../../../../src/wire/client/call_layouts.ts';
import {
  decodeRequest,
  encodeJson,
  encodeRequest,
  encodeResponse,
  FRAME_RAFT,
  FRAME_REQUEST,
  FRAME_RESPONSE,
  PEER_MEMBER_ADD,
  PEER_MEMBER_PROMOTE,
  PEER_MEMBER_UPDATE,
  PEER_MEMBERS,
  PEER_MOVE_LEADER,
  PEER_SNAPSHOT,
  PEER_SNAPSHOT_READ,
  PEER_STATUS,
  PEER_WRITE,
  type PeerOperation,
} from '../../../../src/wire/peer_codec.ts';
import { decodeMessage } from '../../../../src/wire/raft_codec.ts';
import {
  decodeHello,
  encodeHello,
  KIND_DATA,
  KIND_PING,
  MAX_HANDSHAKE_BYTES,
} from '../../../../transports/peer_handshake.ts';
import { ClusterLab } from '../../../node/cluster_lab.ts';
import { test } from '../../../support/suite.ts';
import { useVirtualTime } from '../../../support/virtual_time.ts';
import { until } from '../../../support/waiting.ts';
import { assertStillServes, framed, Lab } from '../../../transports/tcp_lab.ts';
import { safeInteger } from '../../../wire/command_arbitraries.ts';
import { commandBytes, kvError, raftBytes } from '../requests/valid_inputs.ts';
import { countInput, edgeParameters, edgeRuns, report } from './edge_guard.ts';
import { mutate, noise, steps } from './mutations.ts';

useVirtualTime();

const RUNS = edgeRuns(20);
const MAX_ROGUE_PEERS = 8;
const HANDSHAKE_TIMEOUT_MS = 60;

const hello = fc
  .tuple(fc.constantFrom(77n, 78n), fc.integer({ min: 0, max: 9 }), fc.constantFrom(1, 1, 1, 2))
  .map(([cluster, from, to]) => encodeHello(cluster, from, to));
const stream = fc
  .tuple(
    hello,
    fc.array(fc.tuple(fc.constantFrom(KIND_DATA, KIND_DATA, KIND_PING), fc.uint8Array({ maxLength: 200 })), {
      maxLength: 4,
    }),
  )
  .map(([greeting, frames]) =>
    Buffer.concat([
      framed(greeting),
      ...frames.map(([kind, body]) => framed(Buffer.concat([Uint8Array.of(kind), body]))),
    ]),
  );
const roguePeer = fc.record({
  valid: stream,
  other: fc.oneof(stream, noise),
  how: fc.oneof({ weight: 6, arbitrary: steps }, { weight: 1, arbitrary: fc.constant([]) }),
  chunk: fc.constantFrom(1, 3, 17, 1_000_000),
  /** If true, the sender ends the stream. Otherwise it leaves the connection half-open. */
  ends: fc.boolean(),
});

/** Returns true if the stream starts with a hello that node 1 accepts. */
function hasValidHello(bytes: Uint8Array): boolean {
  if (bytes.length < 4) return false;
  const length = new DataView(bytes.buffer, bytes.byteOffset).getUint32(0, true);
  if (length > MAX_HANDSHAKE_BYTES || length + 4 > bytes.length) return false;
  try {
    const said = decodeHello(bytes.subarray(4, 4 + length));
    return said.clusterId === 77n && said.to === 1 && said.from > 1;
  } catch {
    // The first frame is not a valid hello, so nothing may be delivered.
    return false;
  }
}

test('closes only the offending connection when the peer port receives a corrupted stream', async () => {
  const lab = new Lab();
  try {
    const node = await lab.node(1, { maxFrameBytes: 500, handshakeTimeoutMs: HANDSHAKE_TIMEOUT_MS });
    await fc.assert(
      fc.property(fc.array(roguePeer, { minLength: 1, maxLength: MAX_ROGUE_PEERS }), async (crowd) => {
        const before = node.inbox.length;
        let mayHear = false;
        const strangers = crowd.map(({ valid, other, how, chunk, ends }) => {
          const bytes = mutate(valid, other, how);
          const allowed = hasValidHello(bytes);
          mayHear ||= allowed;
          const one = lab.rawClient(node.address);
          for (let at = 0; at < bytes.length; at += chunk) one.socket.write(bytes.subarray(at, at + chunk));
          if (ends) one.socket.end();
          return { one, allowed };
        });
        // Connections with a valid hello may stay open. The node must close all others by the handshake
        // timeout.
        await until(
          () => strangers.every(({ one, allowed }) => one.closed || allowed),
          'the others are closed',
        );
        for (const { one, allowed } of strangers) {
          countInput('peer stream', allowed);
          one.socket.destroy();
        }
        // Frames from an accepted peer may still arrive until its connection closes.
        await until(() => node.tcp.stats().connections === 0, 'all are gone');
        if (!mayHear) assert.is(node.inbox.length, before, 'delivered without a hello');
      }),
      edgeParameters(RUNS),
    );
    await assertStillServes(lab, node);
    assert.is(lab.events.filter((event) => event.type === 'acceptFailed').length, 0);
  } finally {
    await lab.close();
  }
});

test('a node retries after a garbage response from a peer, and still reaches other peers', async () => {
  const lab = new Lab();
  try {
    const node = await lab.node(1, { handshakeTimeoutMs: HANDSHAKE_TIMEOUT_MS });
    await fc.assert(
      fc.property(stream, fc.oneof(stream, noise), steps, async (valid, other, how) => {
        const bytes = mutate(valid, other, how);
        let dialed = 0;
        const { address } = await lab.server((socket) => {
          dialed++;
          socket.end(bytes);
        });
        node.transport.setPeer(5, address);
        await until(() => dialed > 0, 'it was dialed');
        node.transport.removePeer(5);
        countInput('peer answer on a socket', false);
      }),
      edgeParameters(RUNS),
    );
    assert.is(node.inbox.length, 0, 'data from the accepting end is never delivered');
    await assertStillServes(lab, node);
  } finally {
    await lab.close();
  }
});

const operation = fc.constantFrom<PeerOperation>(
  PEER_WRITE,
  PEER_WRITE,
  PEER_STATUS,
  PEER_MEMBERS,
  PEER_MEMBER_ADD,
  PEER_MEMBER_PROMOTE,
  PEER_MEMBER_UPDATE,
  PEER_MOVE_LEADER,
  PEER_SNAPSHOT,
  PEER_SNAPSHOT_READ,
);
const json = fc
  .oneof(
    fc.jsonValue({ maxDepth: 3 }),
    fc.record({ id: fc.oneof(safeInteger, fc.double(), fc.string()) }),
    fc.record({ peerAddress: fc.string({ maxLength: 30 }), clientAddress: fc.string({ maxLength: 30 }) }),
    fc.record({
      index: safeInteger,
      term: safeInteger,
      offset: safeInteger,
      length: safeInteger,
      atLeast: safeInteger,
    }),
  )
  .map(encodeJson);
const requestFrame = fc
  .record({
    id: safeInteger,
    operation,
    timeoutMs: fc.oneof(fc.nat(50), safeInteger),
    body: fc.oneof(commandBytes, json),
  })
  .map((request) => new Uint8Array(Buffer.concat(encodeRequest(request))));
const responseFrame = fc
  .tuple(fc.nat(20), fc.oneof(json, kvError))
  .map(([id, answer]) =>
    answer instanceof Uint8Array
      ? encodeResponse({ id, ok: true, body: answer })
      : encodeResponse({ id, ok: false, error: answer }),
  )
  .map((parts) => new Uint8Array(Buffer.concat(parts)));
const raftFrame = raftBytes.map((bytes) => Uint8Array.of(FRAME_RAFT, ...bytes));

/**
 * Returns false for well-formed Raft messages. They exercise consensus, which trusts known peers, rather than
 * the codecs.
 */
function isForCodecs(payload: Uint8Array): boolean {
  if (payload[0] === FRAME_RAFT) {
    try {
      decodeMessage(payload.subarray(1));
      return false;
    } catch {
      return true;
    }
  }
  return true;
}

/**
 * Clears all alarms and runs `put`, with retries. A peer may forward any write, including one that raises an
 * alarm and so blocks writes. That write may apply after the alarms were listed, in which case the next
 * attempt clears it.
 */
async function clearAlarmsAndPut(service: Service, put: () => Promise<unknown>): Promise<void> {
  for (let attempts = 1; ; attempts++) {
    for (const alarm of (await service.alarms()).alarms) await service.changeAlarm('clear', alarm);
    try {
      await put();
      return;
    } catch (error) {
      if (attempts === 20 || !/^the alarm \w+ is active/.test((error as Error).message)) throw error;
    }
  }
}

test('a real node survives corrupted peer frames of every type', async () => {
  const lab = await ClusterLab.start(1);
  const transport = lab.network.transport(2);
  let heard = 0;
  let answered = 0;
  try {
    await transport.start({
      frame: ({ payload }) => {
        heard++;
        if (payload[0] === FRAME_RESPONSE) answered++;
      },
    });
    transport.setPeer(1, 'memory:1');
    const { node, store } = await lab.leader();
    // Add the fake peer as a learner, so that the node responds to it.
    await node.service.memberAdd({ peerAddress: 'memory:2', clientAddress: 'memory:3' });
    await until(() => heard > 0);
    await fc.assert(
      fc.property(
        fc.array(
          fc.tuple(
            fc.oneof(requestFrame, requestFrame, responseFrame, raftFrame),
            fc.oneof(requestFrame, responseFrame, raftFrame, noise),
            fc.oneof(steps, steps, fc.constant([])),
          ),
          {
            minLength: 1,
            maxLength: 20,
          },
        ),
        async (frames) => {
          for (const [valid, other, how] of frames) {
            const payload = mutate(valid, other, how);
            const isRequest = payload[0] !== FRAME_RAFT && payload[0] !== FRAME_RESPONSE;
            if (!isForCodecs(payload) || (isRequest && mayBeRemoval(payload))) continue;
            if (transport.send(1, [payload])) countInput('peer frame', true);
          }
          await clearAlarmsAndPut(node.service, async () => store.put('still', 'here'));
          assert.is(Buffer.from((await store.get('still'))!).toString(), 'here');
          assert.not(lab.node(1).ended.is, String(lab.node(1).ended.reason));
        },
      ),
      edgeParameters(RUNS * 3),
    );
    await until(() => answered > 0);
  } finally {
    await transport.close();
    await lab.stop();
  }
});

test("omits a peer's status when it cannot be encoded for clients", async () => {
  const lab = await ClusterLab.start(1);
  const transport = lab.network.transport(2);
  const { node } = await lab.leader();
  const own = node.service.status();
  let fields: readonly (readonly [string, unknown])[] = [];
  try {
    await transport.start({
      frame: ({ payload }) => {
        if (payload[0] !== FRAME_REQUEST) return;
        const { id } = decodeRequest(payload);
        const body = encodeJson({ ...own, id: 2, ...Object.fromEntries(fields) });
        transport.send(1, encodeResponse({ id, ok: true, body }));
      },
    });
    transport.setPeer(1, 'memory:1');
    await node.service.memberAdd({ peerAddress: 'memory:2', clientAddress: 'memory:3' });
    const odd = fc.oneof(
      fc.constantFrom(1.5, -1, 2 ** 53, 1e300, '99999999999999999999', ''),
      fc.jsonValue(),
    );
    await fc.assert(
      fc.property(
        fc.array(fc.tuple(fc.constantFrom(...Object.keys(own)), odd), { maxLength: 2 }),
        async (changed) => {
          fields = changed;
          const statuses = await node.service.clusterStatus();
          countInput('status of a peer', statuses.length === 2);
          if (changed.length === 0) assert.is(statuses.length, 2);
          const writer = new ByteWriter();
          STATUSES.write(writer, statuses);
          assert.is(STATUSES.read(new ByteReader(writer.copy())).length, statuses.length);
        },
      ),
      edgeParameters(RUNS * 3),
    );
  } finally {
    await transport.close();
    await lab.stop();
  }
});

/**
 * Returns true if the payload may be a REMOVED or MEMBER_REMOVE request, which legitimately stops the node or
 * changes the membership.
 */
function mayBeRemoval(payload: Uint8Array): boolean {
  return payload.subarray(1, 12).some((byte) => byte === 6 || byte === 8);
}

test.after(report);
test.run();
