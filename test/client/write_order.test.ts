/** Tests the order in which a client sends its writes again, against a scripted node and in virtual time. */
import * as assert from 'uvu/assert';
import { ClusterClient } from '../../src/client/cluster/cluster_client.ts';
import { TcpChannel } from '../../src/client/cluster/tcp_channel.ts';
import { type ErrorCode, KvError } from '../../src/foundation/errors.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { type ByteStream, StreamEvents } from '../../src/foundation/streams/byte_stream.ts';
import { ByteReader, ByteWriter } from '../../src/wire/bytes/varint.ts';
import { PROTOCOL_VERSION, writeWelcome } from '../../src/wire/client/client_codec.ts';
import { beginFrame, endFrame, FrameReader, OPCODE } from '../../src/wire/client/client_frames.ts';
import { encodeResult } from '../../src/wire/commands/result_codec.ts';
import { encodeError } from '../../src/wire/error_codec.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';

useVirtualTime();

/** A connection to a node. The first one answers no write by itself. A write is one byte, its number. */
class ScriptedStream extends StreamEvents implements ByteStream {
  readonly writableLength = 0;
  destroyed = false;
  readonly writes: number[] = [];
  readonly #requestIds = new Map<number, number>();
  readonly #frames = new FrameReader(4096);
  #answers: boolean;

  constructor(answers: boolean) {
    super();
    this.#answers = answers;
  }

  write(bytes: Uint8Array): void {
    const frames = this.#frames;
    for (frames.push(new Uint8Array(bytes)); frames.next();) {
      if (frames.opcode === OPCODE.HELLO) setImmediate(() => this.#greet());
      if (frames.opcode === OPCODE.PING) setImmediate(() => this.#send(OPCODE.PONG, 0, () => undefined));
      if (frames.opcode !== OPCODE.WRITE) continue;
      const reader = frames.payload(new ByteReader(new Uint8Array(0)));
      reader.varint();
      const write = reader.u8();
      this.writes.push(write);
      this.#requestIds.set(write, frames.requestId);
      if (this.#answers) setImmediate(() => this.#answer(write));
    }
  }

  goAway(): void {
    this.#send(OPCODE.GOAWAY, 0, (out) => encodeError(out, new KvError('UNAVAILABLE', 'closing')));
  }

  refuse(write: number, code: ErrorCode): void {
    this.#send(OPCODE.ERROR, this.#requestIds.get(write)!, (out) =>
      encodeError(out, new KvError(code, 'no')),
    );
  }

  /** Answers the writes that arrive from now on. */
  recover(): void {
    this.#answers = true;
  }

  #answer(write: number): void {
    const result = { type: 'done', revision: write } as const;
    this.#send(OPCODE.RESULT, this.#requestIds.get(write)!, (out) => encodeResult(result, out));
  }

  end(): void {}
  pause(): void {}
  resume(): void {}

  destroy(): void {
    if (this.destroyed) return;
    this.destroyed = true;
    this.emit('close');
  }

  #greet(): void {
    const limits = {
      ...parseConfig({}).limits,
      maxFrameBytes: 4096,
      maxRequests: 100,
      idleTimeoutMs: 60_000,
    };
    const welcome = { version: PROTOCOL_VERSION, nodeId: 1, leader: 1, clusterId: '1', limits };
    this.#send(OPCODE.WELCOME, 0, (out) => writeWelcome(out, { ...welcome, lineage: { terms: [] } }));
  }

  #send(opcode: number, requestId: number, write: (out: ByteWriter) => void): void {
    const out = new ByteWriter();
    const start = beginFrame(out, opcode, requestId);
    write(out);
    endFrame(out, start);
    this.emit('data', out.copy());
  }
}

interface Scene {
  readonly client: ClusterClient;
  /** The first connection, which has received writes 1 and 2. */
  readonly first: ScriptedStream;
  write(number: number, signal?: AbortSignal): void;
  /** Resolves to the writes of the latest connection, once it has received `count`. */
  received(count: number): Promise<number[]>;
}

function scenario(title: string, run: (scene: Scene) => Promise<void>): void {
  test(title, async () => {
    const streams: ScriptedStream[] = [];
    const dial = (): ByteStream => streams[streams.push(new ScriptedStream(streams.length > 0)) - 1]!;
    // Every backoff is as long as it can be.
    const ports = { ...testPorts, random: { bytes: testPorts.random.bytes, next: () => 0.999 } };
    const client = new ClusterClient({ endpoints: ['node:1'], ports, dial });
    const channel = new TcpChannel(client);
    const write: Scene['write'] = (number, signal) =>
      void Promise.allSettled([channel.write(Uint8Array.of(number), { signal })]);
    const received: Scene['received'] = async (count) => {
      await until(() => !streams.at(-1)!.destroyed && streams.at(-1)!.writes.length >= count);
      return streams.at(-1)!.writes;
    };
    try {
      write(1);
      write(2);
      await received(2);
      await run({ client, first: streams[0]!, write, received });
    } finally {
      client.close();
    }
  });
}

scenario('sends lost writes before those made while the node closed', async ({ first, write, received }) => {
  first.goAway();
  write(3);
  first.destroy();
  assert.equal(await received(3), [1, 2, 3]);
});

scenario('holds later writes while a refused one backs off', async (scene) => {
  scene.first.goAway();
  scene.first.refuse(1, 'UNAVAILABLE');
  scene.first.destroy();
  scene.client.endpoints.redial();
  await until(() => scene.client.endpoints.usable.length > 0);
  scene.write(3);
  assert.equal(await scene.received(3), [1, 2, 3]);
});

scenario('holds later writes while the closing node has not answered earlier ones', async (scene) => {
  scene.first.goAway();
  scene.client.endpoints.redial();
  await until(() => scene.client.endpoints.usable.length > 0);
  scene.write(3);
  await sleep(100);
  scene.first.destroy();
  assert.equal(await scene.received(3), [1, 2, 3]);
});

scenario('sends refused writes in call order when the refusals come in another', async (scene) => {
  scene.first.refuse(2, 'OVERLOADED');
  scene.first.refuse(1, 'OVERLOADED');
  scene.first.recover();
  scene.write(3);
  assert.equal(await scene.received(5), [1, 2, 1, 2, 3]);
});

scenario('sends one write at a time after a refusal, until one succeeds', async (scene) => {
  scene.first.refuse(1, 'NO_LEADER');
  scene.first.refuse(2, 'NO_LEADER');
  await scene.received(3);
  scene.write(3);
  await sleep(500);
  assert.equal(scene.first.writes, [1, 2, 1]);
});

scenario('resends all writes when the first times out on a node that answers only pings', async (scene) => {
  await sleep(900);
  scene.write(3);
  await scene.received(3);
  scene.first.recover();
  await sleep(1_500);
  assert.equal(scene.first.writes, [1, 2, 3, 1, 2, 3]);
});

scenario('sends a held write when the one before it is cancelled', async (scene) => {
  const controller = new AbortController();
  scene.write(3, controller.signal);
  await scene.received(3);
  for (const write of [1, 2]) scene.first.refuse(write, 'INVALID_ARGUMENT');
  scene.first.refuse(3, 'OVERLOADED');
  scene.write(4);
  controller.abort();
  assert.equal(await scene.received(4), [1, 2, 3, 4]);
});

scenario('sends the waiting writes together when a retry is given up', async (scene) => {
  const controller = new AbortController();
  for (const write of [1, 2]) scene.first.refuse(write, 'INVALID_ARGUMENT');
  scene.write(3, controller.signal);
  await scene.received(3);
  scene.first.refuse(3, 'OVERLOADED');
  await scene.received(4);
  for (const write of [4, 5]) scene.write(write);
  controller.abort();
  await sleep(100);
  assert.equal(scene.first.writes, [1, 2, 3, 3, 4, 5]);
});

test.run();
