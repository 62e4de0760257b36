/** Test fixture: a NATS server, a node connected to it, and a client that uses only the NATS library. */
import { connect, createInbox, headers, type Msg, type NatsConnection } from '@nats-io/transport-node';
import { KvError } from '../../../src/foundation/errors.ts';
import { subjectsOf } from '../../../src/foundation/nats/subjects.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import { storedKey } from '../../../src/kv/model/keyspace.ts';
import { ByteReader, ByteWriter } from '../../../src/wire/bytes/varint.ts';
import { writeGet } from '../../../src/wire/client/client_codec.ts';
import { encodePut } from '../../../src/wire/commands/command_codec.ts';
import { decodeResult } from '../../../src/wire/commands/result_codec.ts';
import { decodeError } from '../../../src/wire/error_codec.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { sleep } from '../../support/waiting.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';

export const SUBJECTS = subjectsOf('main');

/** By default, the library gives up after ten reconnect attempts. */
const RECONNECT_OPTIONS = { maxReconnectAttempts: -1, reconnectTimeWait: 100 };

export interface RequestOptions {
  readonly headers?: Readonly<Record<string, string>>;
  readonly timeoutMs?: number;
}

export class NatsLab {
  readonly nats: NatsServer;
  readonly testServer: TestServer;
  readonly client: NatsConnection;
  #stopped: Promise<void> | undefined;

  constructor(nats: NatsServer, testServer: TestServer, client: NatsConnection) {
    this.nats = nats;
    this.testServer = testServer;
    this.client = client;
  }

  /** @param user The client's credentials for the NATS server. */
  static async start(
    binary: string,
    config: ConfigInput = {},
    natsConfig = '',
    user: { readonly user?: string; readonly pass?: string } = {},
  ): Promise<NatsLab> {
    const nats = await NatsServer.start(binary, natsConfig);
    const testServer = await startTestServer({ ...config, nats: { servers: nats.address, ...config.nats } });
    const lab = new NatsLab(
      nats,
      testServer,
      await connect({ servers: nats.address, ...RECONNECT_OPTIONS, ...user }),
    );
    await lab.untilReady();
    return lab;
  }

  /** Waits until the node has joined the queue group. */
  async untilReady(): Promise<void> {
    for (let tries = 0; ; tries++) {
      try {
        await this.request('status', timeoutOnlyPayload(), { timeoutMs: 500 });
        return;
      } catch (error) {
        if (error instanceof KvError || tries === 200) throw error;
        await sleep(50);
      }
    }
  }

  async message(call: string, payload: Uint8Array | string, asked: RequestOptions = {}): Promise<Msg> {
    const options = { timeout: asked.timeoutMs ?? 5_000, headers: headersOf(asked) };
    return await this.client.request(SUBJECTS.call(call), payload, options);
  }

  /** @throws KvError if the node responds with an error. */
  async request(call: string, payload: Uint8Array, asked?: RequestOptions): Promise<ByteReader> {
    const { headers: got, data } = await this.message(call, payload, asked);
    if (got?.has('Kvorum-Code')) throw decodeError(new ByteReader(data));
    return new ByteReader(data);
  }

  /** Writes a key and returns the revision. */
  async put(key: string, value: string | Uint8Array, asked?: RequestOptions): Promise<number> {
    const payload = Buffer.concat([timeoutOnlyPayload(), encodePut(key, value, 0, 0, 0, 0)]);
    const result = decodeResult(await this.request('write', payload, asked));
    if (result.type === 'failed') throw new KvError(result.code, result.message);
    return result.revision;
  }

  /**
   * Yields and acknowledges the messages of a streaming call until the stream ends or the caller stops
   * iterating.
   */
  async *stream(call: string, payload: Uint8Array | string, asked: RequestOptions = {}): AsyncGenerator<Msg> {
    const inbox = createInbox();
    const messages = this.client.subscribe(inbox);
    const options = { reply: inbox, headers: headersOf(asked) };
    this.client.publish(SUBJECTS.call(call), payload, options);
    for await (const message of messages) {
      yield message;
      message.respond();
      if (message.headers?.get('Kvorum-Stream') === 'end') return;
    }
  }

  stopNode(): Promise<void> {
    this.#stopped ??= this.testServer.stop();
    return this.#stopped;
  }

  async stop(): Promise<void> {
    await this.client.close();
    await this.stopNode();
    await this.nats.stop();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

export function headersOf({ headers: given = {} }: RequestOptions) {
  const all = headers();
  for (const [name, value] of Object.entries(given)) all.set(name, value);
  return all;
}

/** Returns the payload for a request whose only field is the timeout. */
export const timeoutOnlyPayload = (): Uint8Array => new ByteWriter().varint(0).finish();

export function getPayload(key: string): Uint8Array {
  const out = new ByteWriter().varint(0);
  writeGet(out, {
    key: storedKey(Buffer.from(key)),
    level: 'linearizable',
    minRevision: 0,
    revision: 0,
  });
  return out.finish();
}
