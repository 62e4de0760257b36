/**
 * The conformance suite for the contract in transports/transport.ts. Each implementation runs it with its own
 * harness.
 */
import type { Test } from 'uvu';
import * as assert from 'uvu/assert';
import type { Transport } from '../../transports/transport.ts';
import { until } from '../support/waiting.ts';

export interface HarnessOptions {
  readonly maxQueuedBytes?: number;
  readonly maxFrameBytes?: number;
}

/** A network of nodes, created for a single test. */
export interface TransportHarness {
  /**
   * Creates an unstarted transport for the node. To get its address, pass the result of `start` to
   * `addressOf`.
   */
  create(id: number): Transport;
  /**
   * Maps the address that `start` returned to the address that peers dial. The result is stable across
   * restarts.
   */
  addressOf(id: number, started: string): Promise<string>;
  /** Makes the node use a different address on its next start. */
  move(id: number): void;
  /** Makes the node stop reading while its connections stay open. */
  stall(id: number): void;
  resume(id: number): void;
  close(): Promise<void>;
}

/** Wraps a transport and records the frames and events that it receives. */
export class TestNode {
  readonly id: number;
  readonly transport: Transport;
  address = '';
  readonly inbox: { from: number; payload: Uint8Array }[] = [];
  readonly connected = new Set<number>();
  readonly lost: string[] = [];
  readonly unreachable = new Set<number>();
  /**
   * For each peer that has delivered part of a large frame, the number of complete frames received by then.
   */
  readonly receiving = new Map<number, number>();
  onFrame: ((from: number, payload: Uint8Array) => void) | undefined;

  constructor(id: number, transport: Transport) {
    this.id = id;
    this.transport = transport;
  }

  async start(harness: TransportHarness): Promise<this> {
    const started = await this.transport.start({
      frame: ({ from, payload }) => {
        if (this.onFrame !== undefined) this.onFrame(from, payload);
        else this.inbox.push({ from, payload });
      },
      connected: (peer) => void this.connected.add(peer),
      disconnected: (peer, reason) => {
        this.connected.delete(peer);
        this.lost.push(reason);
      },
      receiving: (peer) => void this.receiving.set(peer, this.inbox.length),
      unreachable: (peer) => void this.unreachable.add(peer),
    });
    this.address = await harness.addressOf(this.id, started);
    return this;
  }

  /** Retries until the transport accepts the frame. */
  async sendWithRetry(to: number, parts: readonly Uint8Array[]): Promise<void> {
    await until(() => this.transport.send(to, parts), `node ${this.id} can send to ${to}`);
  }
}

async function connectedPair(harness: TransportHarness): Promise<[TestNode, TestNode]> {
  const a = await new TestNode(1, harness.create(1)).start(harness);
  const b = await new TestNode(2, harness.create(2)).start(harness);
  a.transport.setPeer(2, b.address);
  b.transport.setPeer(1, a.address);
  await until(() => a.connected.has(2) && b.connected.has(1), 'both are connected');
  return [a, b];
}

/** Returns pseudo-random bytes determined by a frame's sequence number and length. */
function pattern(sequence: number, length: number): Uint8Array {
  const bytes = new Uint8Array(length);
  let state = (sequence * 2654435761 + length) >>> 0;
  for (let i = 0; i < length; i++) {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    bytes[i] = state >>> 24;
  }
  return bytes;
}

function numberedFrame(sequence: number, length: number): Uint8Array[] {
  const head = Buffer.alloc(8);
  head.writeUInt32LE(sequence);
  head.writeUInt32LE(length, 4);
  return [head, pattern(sequence, length)];
}

/** Verifies a frame built by `numberedFrame` and returns its sequence number. */
function verifyFrame(payload: Uint8Array): number {
  const view = Buffer.from(payload.buffer, payload.byteOffset, payload.length);
  const sequence = view.readUInt32LE(0);
  const length = view.readUInt32LE(4);
  assert.is(payload.length, 8 + length);
  if (!view.subarray(8).equals(pattern(sequence, length))) throw new Error(`frame ${sequence} is corrupted`);
  return sequence;
}

const MIB = 1024 * 1024;

/** Registers the suite's tests. */
export function transportConformance(
  test: Test,
  open: (options: HarnessOptions) => Promise<TransportHarness>,
): void {
  const scenario = (
    name: string,
    run: (harness: TransportHarness) => Promise<void>,
    options: HarnessOptions = {},
  ) =>
    test(name, async () => {
      const harness = await open(options);
      try {
        await run(harness);
      } finally {
        await harness.close();
      }
    });

  scenario('reports a closed peer as unreachable, but not a stalled one', async (harness) => {
    const [a, b] = await connectedPair(harness);
    const c = await new TestNode(3, harness.create(3)).start(harness);
    a.transport.setPeer(3, c.address);
    await until(() => a.connected.has(3), 'the third is connected');
    a.unreachable.clear();
    harness.stall(3);
    await b.transport.close();
    await until(() => !a.connected.has(2) && a.unreachable.has(2), 'the loss is reported');
    assert.equal([...a.unreachable], [2]);
    harness.resume(3);
    await Promise.all([a.transport.close(), c.transport.close()]);
  });

  scenario('delivers frames whole, in order and once in both directions', async (harness) => {
    const [a, b] = await connectedPair(harness);
    for (let i = 0; i < 500; i++) {
      await a.sendWithRetry(2, numberedFrame(i, i % 50));
      await b.sendWithRetry(1, numberedFrame(i, i % 70));
    }
    await until(() => a.inbox.length === 500 && b.inbox.length === 500, 'all arrived');
    for (const node of [a, b]) {
      node.inbox.forEach(({ from, payload }, i) => {
        assert.is(from, 3 - node.id);
        assert.is(verifyFrame(payload), i);
      });
    }
    const { framesSent, framesReceived, queuedBytes } = a.transport.stats();
    assert.is(framesSent, 500);
    assert.is(framesReceived, 500);
    assert.is(queuedBytes, 0);
    assert.is(a.transport.stats().bytesReceived, b.transport.stats().bytesSent);
  });

  scenario('delivers frames of 0 bytes to 4 MiB intact, in any number of parts', async (harness) => {
    const [a, b] = await connectedPair(harness);
    const sizes = [0, 1, 2, 7, 8191, 8192, 8193, 65535, 65536, 65537, MIB, 3, 4 * MIB, 0, 100_000, 5];
    let got = 0;
    b.onFrame = (_from, payload) => {
      assert.is(verifyFrame(payload), got);
      got++;
    };
    for (let i = 0; i < sizes.length; i++) {
      const [head, body] = numberedFrame(i, sizes[i]!) as [Uint8Array, Uint8Array];
      const cut = Math.floor(body.length / 3);
      await a.sendWithRetry(2, [head, body.subarray(0, cut), new Uint8Array(0), body.subarray(cut)]);
    }
    await until(() => got === sizes.length, 'all arrived');
    b.onFrame = undefined;
    await a.sendWithRetry(2, []);
    await until(() => b.inbox.length === 1, 'an empty frame arrived');
    assert.is(b.inbox[0]!.payload.length, 0);
  });

  scenario('keeps received payloads unchanged when later frames arrive', async (harness) => {
    const [a, b] = await connectedPair(harness);
    for (let round = 0; round < 20; round++) {
      for (let i = 0; i < 20; i++) await a.sendWithRetry(2, numberedFrame(round * 20 + i, 3000));
      await until(() => b.inbox.length === (round + 1) * 20, 'the round arrived');
    }
    b.inbox.forEach(({ payload }, i) => {
      assert.is(verifyFrame(payload), i);
    });
  });

  scenario('never delivers a frame inside send(), and sends queued frames on flush()', async (harness) => {
    const [a, b] = await connectedPair(harness);
    assert.ok(a.transport.send(2, numberedFrame(0, 10)));
    assert.is(b.inbox.length, 0);
    a.transport.flush();
    await until(() => b.inbox.length === 1, 'it arrived');
  });

  scenario(
    'refuses sends and bounds the queue while the receiver does not read, then resumes',
    async (harness) => {
      const [a, b] = await connectedPair(harness);
      harness.stall(2);
      const frame = numberedFrame(0, 64 * 1024);
      let taken = 0;
      let refused = 0;
      // The OS may buffer several megabytes before the transport's queue starts to fill.
      await until(
        () => {
          for (let i = 0; i < 16; i++) {
            if (a.transport.send(2, frame)) taken++;
            else refused++;
          }
          return refused > 100;
        },
        'send says no',
        20_000,
      );
      const { queuedBytes, framesDropped } = a.transport.stats();
      assert.ok(queuedBytes <= MIB + 64 * 1024, `${queuedBytes} bytes queued`);
      assert.is(framesDropped, refused);
      harness.resume(2);
      await until(() => b.inbox.length === taken, 'everything that was taken arrived');
      await a.sendWithRetry(2, numberedFrame(1, 5));
      await until(() => b.inbox.length === taken + 1, 'it goes on');
    },
    { maxQueuedBytes: MIB },
  );

  scenario(
    'refuses an oversized frame and keeps the connection',
    async (harness) => {
      const [a, b] = await connectedPair(harness);
      assert.not(a.transport.send(2, [new Uint8Array(60_000), new Uint8Array(60_000)]));
      assert.is(a.transport.stats().framesDropped, 1);
      await a.sendWithRetry(2, [new Uint8Array(100_000)]);
      await until(() => b.inbox.length === 1, 'a frame at the limit arrived');
      assert.is(a.lost.length, 0);
    },
    { maxFrameBytes: 100_000 },
  );

  scenario('reconnects in both directions when a peer restarts', async (harness) => {
    const [a, b] = await connectedPair(harness);
    await a.sendWithRetry(2, numberedFrame(0, 10));
    await until(() => b.inbox.length === 1, 'the first arrived');
    await b.transport.close();
    await until(() => !a.connected.has(2), 'the loss is noticed');
    assert.not(a.transport.send(2, numberedFrame(1, 10)), 'frames for a lost peer are not queued');
    const again = await new TestNode(2, harness.create(2)).start(harness);
    again.transport.setPeer(1, a.address);
    await until(() => a.connected.has(2) && again.connected.has(1), 'both are connected again');
    await a.sendWithRetry(2, numberedFrame(2, 10));
    await again.sendWithRetry(1, numberedFrame(3, 10));
    await until(() => again.inbox.length === 1 && a.inbox.length === 1, 'both arrived');
    assert.is(verifyFrame(again.inbox[0]!.payload), 2);
  });

  scenario('connects to a peer that starts after its address was set', async (harness) => {
    const [a, b] = await connectedPair(harness);
    await b.transport.close();
    await until(() => !a.connected.has(2), 'the loss is noticed');
    const c = new TestNode(1, a.transport);
    assert.is(c.transport.stats().queuedBytes, 0);
    const again = await new TestNode(2, harness.create(2)).start(harness);
    await until(() => a.connected.has(2), 'it is found');
    await a.sendWithRetry(2, numberedFrame(7, 1));
    await until(() => again.inbox.length === 1, 'it hears');
  });

  scenario('connects to the new address when setPeer changes it', async (harness) => {
    const [a, b] = await connectedPair(harness);
    await b.transport.close();
    harness.move(2);
    const moved = await new TestNode(2, harness.create(2)).start(harness);
    assert.is.not(moved.address, b.address);
    // The peer counts as connected until the transport notices that the old connection is gone.
    await until(() => !a.connected.has(2), 'the loss is noticed');
    a.transport.setPeer(2, moved.address);
    await until(() => a.connected.has(2), 'the new place is connected');
    await a.sendWithRetry(2, numberedFrame(1, 10));
    await until(() => moved.inbox.length === 1, 'it arrived there');
    assert.is(b.inbox.length, 0);
  });

  scenario('sends nothing to an unknown or removed peer, to itself, or after close', async (harness) => {
    const [a, b] = await connectedPair(harness);
    a.transport.setPeer(1, a.address);
    assert.not(a.transport.send(9, numberedFrame(0, 1)));
    assert.not(a.transport.send(1, numberedFrame(0, 1)));
    a.transport.removePeer(2);
    assert.not(a.transport.send(2, numberedFrame(0, 1)));
    assert.not(a.connected.has(2));
    a.transport.removePeer(2);
    assert.is(a.transport.stats().framesDropped, 3);
    await b.transport.close();
    await b.transport.close();
    assert.not(b.transport.send(1, numberedFrame(0, 1)));
    b.transport.setPeer(1, a.address);
    b.transport.flush();
    await rejects('CLOSED', () => b.transport.start({ frame: () => {} }));
  });

  scenario('delivers only intact, ordered frames when closed while sending', async (harness) => {
    const [a, b] = await connectedPair(harness);
    let last = -1;
    b.onFrame = (_from, payload) => {
      const sequence = verifyFrame(payload);
      assert.is(sequence, last + 1);
      last = sequence;
    };
    for (let i = 0; i < 200; i++) a.transport.send(2, numberedFrame(i, 20_000));
    await a.transport.close();
    assert.not(a.transport.send(2, numberedFrame(200, 1)));
    await until(() => !b.connected.has(1), 'the other side notices');
    assert.ok(last < 200);
  });

  scenario('delivers frames when many nodes send to each other concurrently', async (harness) => {
    const ids = [1, 2, 3, 4, 5];
    const nodes = await Promise.all(ids.map((id) => new TestNode(id, harness.create(id)).start(harness)));
    for (const a of nodes) for (const b of nodes) if (a !== b) a.transport.setPeer(b.id, b.address);
    await until(() => nodes.every((node) => node.connected.size === 4), 'all are connected');
    for (let i = 0; i < 50; i++)
      for (const a of nodes)
        for (const b of nodes) if (a !== b) await a.sendWithRetry(b.id, numberedFrame(i, 100));
    await until(() => nodes.every((node) => node.inbox.length === 200), 'all arrived');
    for (const node of nodes) {
      for (const from of ids) {
        const sequences = node.inbox
          .filter((frame) => frame.from === from)
          .map(({ payload }) => verifyFrame(payload));
        if (from !== node.id)
          assert.equal(
            sequences,
            Array.from({ length: 50 }, (_, i) => i),
          );
      }
    }
  });
}

/** Asserts that `run` rejects with the given error code. */
export async function rejects(code: string, run: () => Promise<unknown>): Promise<void> {
  let got: unknown;
  try {
    await run();
  } catch (error) {
    got = error;
  }
  assert.is((got as { code?: string } | undefined)?.code, code);
}
