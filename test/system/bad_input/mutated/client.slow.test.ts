/**
 * Fuzzes the client with corrupt responses. A proxy in front of a real node mutates payloads, swaps responses
 * or corrupts the framing. Every call and stream must end within its timeout, with a result or a KvError
 * other than INTERNAL. The process must not crash.
 */
import { createServer, type Socket } from 'node:net';
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { startTcpListener } from '../../../../src/api/tcp/listener.ts';
import { connectAdmin } from '../../../../src/client/cluster/admin.ts';
import { connect } from '../../../../src/client/connect.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { realPorts } from '../../../../src/foundation/real_ports.ts';
import { parseConfig } from '../../../../src/foundation/settings/config.ts';
import { ByteReader } from '../../../../src/wire/bytes/varint.ts';
import { writeWelcome } from '../../../../src/wire/client/client_codec.ts';
import { FrameReader, OPCODE } from '../../../../src/wire/client/client_frames.ts';
import { frame } from '../../../api/raw_client.ts';
import { ClusterLab } from '../../../node/cluster_lab.ts';
import { test } from '../../../support/suite.ts';
import { TcpProxy } from '../../../support/tcp_proxy.ts';
import { countInput, edgeParameters, edgeRuns, report } from './edge_guard.ts';
import { mutate, type Step, steps } from './mutations.ts';

const RUNS = edgeRuns(8);
const CALL_TIMEOUT_MS = 120;
const MAX_FRAME_BYTES = 1 << 24;
const LIMITS = {
  maxKeyBytes: 100,
  maxValueBytes: 100,
  maxCommandBytes: 1000,
  maxTxnOperations: 10,
  maxDeleteRangeKeys: 10,
  maxSessionResults: 10,
  idleTimeoutMs: 60_000,
};

/** Mutations for successive frames from the node. An empty plan forwards the frames unchanged. */
interface MutationPlan {
  readonly frames: readonly {
    readonly how: readonly Step[];
    readonly opcode: number;
    readonly early: boolean;
  }[];
  /** Also corrupts the WELCOME frame. */
  readonly greeting: boolean;
  /** Corrupts the whole frame, not just the payload. */
  readonly raw: boolean;
}

/** Corrupts the responses that pass a proxy. */
class Corrupter {
  plan: MutationPlan = { frames: [], greeting: false, raw: false };
  private readonly connections = new WeakMap<Socket, { frames: FrameReader; greeted: boolean }>();
  private at = 0;
  private previous: Uint8Array = new Uint8Array(0);

  use(plan: MutationPlan): void {
    this.plan = plan;
    this.at = 0;
  }

  readonly toClient = (chunk: Uint8Array, client: Socket): false => {
    const connection = this.connections.get(client) ?? {
      frames: new FrameReader(MAX_FRAME_BYTES),
      greeted: false,
    };
    this.connections.set(client, connection);
    const { frames } = connection;
    const reader = new ByteReader(new Uint8Array(0));
    frames.push(chunk);
    while (frames.next()) {
      const payload = frames.payload(reader).rest();
      client.write(this.spoil(frames.opcode, frames.requestId, payload, connection.greeted));
      connection.greeted = true;
    }
    return false;
  };

  private spoil(opcode: number, requestId: number, payload: Uint8Array, greeted: boolean): Uint8Array {
    const plain = frame(opcode, requestId, (writer) => void writer.raw(payload));
    const { frames, greeting, raw } = this.plan;
    if (frames.length === 0 || (!greeted && !greeting)) return plain;
    const { how, opcode: by, early } = frames[this.at++ % frames.length]!;
    const other = this.previous;
    this.previous = payload;
    if (raw) return mutate(plain, other, how);
    // Occasionally send another response under this request id, or change the opcode.
    const now = early ? other : mutate(payload, other, how);
    return frame(by === 0 ? opcode : by, requestId, (writer) => void writer.raw(now));
  }
}

const plan: fc.Arbitrary<MutationPlan> = fc.record({
  frames: fc.array(
    fc.record({
      how: fc.oneof(steps, fc.constant([])),
      opcode: fc.oneof(
        { weight: 6, arbitrary: fc.constant(0) },
        { weight: 1, arbitrary: fc.integer({ min: 0x80, max: 0x87 }) },
      ),
      early: fc.oneof(
        { weight: 4, arbitrary: fc.constant(false) },
        { weight: 1, arbitrary: fc.constant(true) },
      ),
    }),
    { minLength: 1, maxLength: 8 },
  ),
  greeting: fc.oneof(
    { weight: 4, arbitrary: fc.constant(false) },
    { weight: 1, arbitrary: fc.constant(true) },
  ),
  raw: fc.oneof({ weight: 4, arbitrary: fc.constant(false) }, { weight: 1, arbitrary: fc.constant(true) }),
});

/** Runs a call and checks that any failure is a KvError caused by the node, not by a client bug. */
async function assertSettles(what: string, run: () => Promise<unknown>): Promise<void> {
  try {
    await run();
    countInput(`client ${what}`, true);
  } catch (error) {
    countInput(`client ${what}`, false);
    if (!(error instanceof KvError))
      throw new Error(`${what}: ${error instanceof Error ? error.stack : String(error)}`);
    // An INTERNAL that wraps a non-KvError is a client bug. An INTERNAL without a cause came from the wire.
    for (let at: unknown = error; at instanceof KvError; at = at.cause)
      if (at.code === 'INTERNAL' && at.cause instanceof Error && !(at.cause instanceof KvError))
        throw new Error(`${what}: ${at.cause.stack}`);
  }
}

async function drain(what: string, stream: AsyncIterable<unknown>, most: number): Promise<void> {
  await assertSettles(what, async () => {
    let left = most;
    for await (const _one of stream) if (--left === 0) return;
  });
}

async function useStore(store: Store): Promise<void> {
  const more = { timeoutMs: CALL_TIMEOUT_MS };
  const watching = new AbortController();
  const watch = drain('watch', store.watch({ prefix: '', fromRevision: 1, signal: watching.signal }), 5);
  await Promise.all([
    assertSettles('put', () => store.put('a', 'one', more)),
    assertSettles('get', () => store.get('a', more)),
    assertSettles('getEntry', () => store.getEntry('b', more)),
    assertSettles('delete', () => store.delete('b', more)),
    assertSettles('touch', () => store.touch('a', { ttlMs: 100_000, ...more })),
    assertSettles('batch', () =>
      store.batch(
        [
          { type: 'put', key: 'c', value: '3' },
          { type: 'delete', key: 'd' },
        ],
        more,
      ),
    ),
    assertSettles('txn', () =>
      store.txn(
        {
          compare: [{ key: 'a', exists: true }],
          then: [{ type: 'get', key: 'a' }],
          else: [{ type: 'touch', key: 'c', ttlMs: 9_000 }],
        },
        more,
      ),
    ),
    drain('scan', store.scan({ prefix: '', ...more }), 100),
  ]);
  watching.abort();
  await watch;
}

test('the client settles every call when a node sends corrupted responses', async () => {
  const lab = await ClusterLab.start(1);
  const config = parseConfig({ server: { clientListen: '127.0.0.1:0' } });
  const { service } = (await lab.leader()).node;
  const door = await startTcpListener({
    service,
    config: config.server,
    limits: config.limits,
    ports: realPorts(),
  });
  const proxy = await TcpProxy.start(door.address);
  const corrupter = new Corrupter();
  proxy.toClient = corrupter.toClient;
  const endpoints = [proxy.address];
  try {
    await fc.assert(
      fc.property(plan, async (how) => {
        corrupter.use(how.greeting ? how : { ...how, frames: [] });
        let store: Store | undefined;
        await assertSettles('connect', async () => {
          store = await connect({ endpoints, timeoutMs: CALL_TIMEOUT_MS });
        });
        corrupter.use(how);
        if (store !== undefined) {
          await useStore(store);
          await assertSettles('close', () => store!.close());
        }
        const admin = connectAdmin({ endpoints, ports: realPorts(), timeoutMs: CALL_TIMEOUT_MS });
        await Promise.all([
          assertSettles('status', () => admin.status()),
          assertSettles('statuses', () => admin.clusterStatus()),
          assertSettles('members', () => admin.members()),
        ]);
        await admin.close();
        assert.not(lab.node(1).ended.is);
      }),
      edgeParameters(RUNS),
    );
    corrupter.use({ frames: [], greeting: false, raw: false });
    const store = await connect({ endpoints });
    await store.put('still', 'here');
    assert.is(Buffer.from((await store.get('still'))!).toString(), 'here');
    await store.close();
  } finally {
    await proxy.close();
    await door.close();
    await lab.stop();
  }
});

test('the client cleanly rejects a node whose handshake allows no frames', async () => {
  const welcome = (maxFrameBytes: number, maxRequests: number) =>
    frame(OPCODE.WELCOME, 0, (writer) =>
      writeWelcome(writer, {
        lineage: { terms: [] },
        version: 1,
        nodeId: 1,
        leader: 1,
        clusterId: '7',
        limits: { ...LIMITS, maxFrameBytes, maxRequests },
      }),
    );
  let greeting = welcome(0, 9);
  const server = createServer((socket) => {
    socket.on('error', () => {});
    socket.resume();
    socket.write(greeting);
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  if (address === null || typeof address === 'string') throw new Error('no address');
  for (const next of [greeting, welcome(1023, 9), welcome(1 << 20, 0)]) {
    greeting = next;
    const error: unknown = await connect({ endpoints: [`127.0.0.1:${address.port}`], timeoutMs: 100 }).catch(
      (refusal: unknown) => refusal,
    );
    assert.ok(error instanceof KvError && /unusable limits: frames of/.test(error.message), String(error));
  }
  await new Promise((resolve) => server.close(resolve));
});

test.after(report);
test.run();
