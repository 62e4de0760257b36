/**
 * Tests both ends of a mailbox in one thread: timeouts, limits, replies of every size and invalid messages.
 */
import { MessageChannel } from 'node:worker_threads';
import * as assert from 'uvu/assert';
import { Doorbell, Mailbox, REQUEST, type ReaderHandle } from '../../../src/embedded/threads/mailbox.ts';
import { MailboxClient } from '../../../src/embedded/threads/mailbox_client.ts';
import { MailboxServer } from '../../../src/embedded/threads/mailbox_server.ts';
import { KvError } from '../../../src/foundation/errors.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import type { CommandResult } from '../../../src/kv/model/command.ts';
import type { LocalService } from '../../../src/service/service.ts';
import { decodeResult } from '../../../src/wire/commands/result_codec.ts';
import { failureOf, failureOfSync } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { turns } from '../../support/waiting.ts';

const { clock } = realPorts();
const FAILING_SERVICE = {
  write: () => Promise.reject(new Error('no writes here')),
  get: () => {
    throw new KvError('CORRUPT', 'nothing can be read', { details: { file: 'f', offset: 3 } });
  },
  scan: (): Promise<never> => Promise.reject(new KvError('COMPACTED', 'long ago')),
};

interface Fixture {
  readonly client: MailboxClient;
  readonly server: MailboxServer;
  readonly state: { closed: boolean; told: number };
  end(): void;
}

function createFixture(service: Partial<LocalService> = {}): Fixture {
  const { port1, port2 } = new MessageChannel();
  const buffer = Mailbox.allocate();
  const handle: ReaderHandle = {
    port: port2,
    shared: { control: new SharedArrayBuffer(4), reader: 0, readers: 1, memories: [], tree: undefined },
    mailbox: buffer,
    doorbell: Doorbell.allocate(),
    limits: {
      maxKeyBytes: 100,
      maxValueBytes: 100,
      maxCommandBytes: 4_096,
      maxTxnOperations: 1,
      requestTimeoutMs: 100,
    },
    storeThread: 0,
  };
  const state = { closed: false, told: 0 };
  const client = new MailboxClient(handle, clock, () => state.closed);
  port2.on('message', (message: unknown) => client.handleMessage(message));
  const whole = { ...FAILING_SERVICE, ...service } as Partial<LocalService> as LocalService;
  const server = new MailboxServer(new Mailbox(buffer), port1, whole, () => state.told++);
  port1.on('message', (message: unknown) => server.handleMessage(message));
  return {
    client,
    server,
    state,
    end: () => {
      port1.close();
      port2.close();
    },
  };
}

test('times out an unanswered cross-thread request and flags a write as possibly applied', () => {
  const { client, end } = createFixture();
  const write = failureOfSync(() => client.callSync(REQUEST.WRITE, new Uint8Array(5), decodeResult, 20));
  assert.is(write.code, 'TIMEOUT');
  assert.ok(write.maybeApplied);
  const read = failureOfSync(() => client.get(Uint8Array.of(1, 65), 7, 20));
  assert.is(read.code, 'TIMEOUT');
  assert.not(read.maybeApplied);
  end();
});

test('drops a cross-thread reply that arrives after the timeout', async () => {
  const { client, server, state, end } = createFixture({
    write: async () => ({ type: 'put', revision: 9 }) as CommandResult,
  });
  failureOfSync(() => client.callSync(REQUEST.WRITE, new Uint8Array(5), decodeResult, 10));
  assert.is(server.drain(), 1);
  await turns(1);
  assert.is(state.told, 1);
  const later = client.call(REQUEST.WRITE, new Uint8Array(5), decodeResult, undefined);
  server.drain();
  await turns(1);
  server.flush();
  assert.is((await later).revision, 9);
  end();
});

test("batches a worker thread's consecutive writes and keeps a read between them in order", async () => {
  const seen: (number[] | 'get')[] = [];
  const together: number[] = [];
  const { client, server, end } = createFixture({
    async write([n = 0], options) {
      together.push(n);
      if (options?.moreFollow !== true) seen.push(together.splice(0));
      if (n >= 3) throw new KvError('UNAVAILABLE', 'the log failed', { maybeApplied: true });
      return { type: 'put', revision: n, previous: undefined };
    },
    get() {
      seen.push('get');
      return { revision: 2, record: undefined };
    },
  });
  const write = (n: number) => client.call(REQUEST.WRITE, Uint8Array.of(n), decodeResult, undefined);
  const written = [write(1), write(2)];
  failureOfSync(() => client.get(Uint8Array.of(1, 65), 0, 1));
  const failed = [failureOf(write(3)), failureOf(write(4))];
  assert.is(server.drain(), 5);
  await turns(1);
  server.flush();
  assert.equal(seen, [[1, 2], 'get', [3, 4]]);
  assert.equal(
    (await Promise.all(written)).map(({ revision }) => revision),
    [1, 2],
  );
  assert.equal(
    (await Promise.all(failed)).map(({ maybeApplied }) => maybeApplied),
    [true, true],
  );
  end();
});

test('bounds pending cross-thread requests and settles them all when the store closes', async () => {
  const { client, state, end } = createFixture();
  const piece = new Uint8Array(100_000);
  const waiting: Promise<KvError>[] = [];
  let overloaded = 0;
  for (let i = 0; i < 400; i++) {
    waiting.push(
      failureOf(client.call(REQUEST.WRITE, piece, decodeResult, 1000)).then((error) => {
        if (error.code === 'OVERLOADED') overloaded++;
        return error;
      }),
    );
  }
  await turns(1);
  assert.ok(overloaded > 30 && overloaded < 100, `${overloaded} refused`);
  state.closed = true;
  client.close();
  const codes = (await Promise.all(waiting)).filter((error) => error.code !== 'OVERLOADED');
  assert.ok(codes.every((error) => error.code === 'CLOSED' && error.maybeApplied));
  assert.is((await failureOf(client.call(REQUEST.WRITE, piece, decodeResult, 1000))).code, 'CLOSED');
  assert.is(failureOfSync(() => client.get(Uint8Array.of(1), 1, 1000)).code, 'CLOSED');
  end();
});

test('sends queued cross-thread requests in order, large ones too, when buffer space frees up', async () => {
  const seen: number[] = [];
  const { client, server, end } = createFixture({
    write: async (command) => {
      seen.push(command[0]!);
      return { type: 'put', revision: seen.length } as CommandResult;
    },
  });
  const all = Array.from({ length: 12 }, (_, i) =>
    client.call(
      REQUEST.WRITE,
      new Uint8Array(i % 5 === 4 ? 500_000 : 60_000).fill(i),
      decodeResult,
      undefined,
    ),
  );
  while (seen.length < 12) {
    server.drain();
    await turns(1);
    server.flush();
    await turns(1);
  }
  server.flush();
  const results = await Promise.all(all);
  assert.equal(seen, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]);
  assert.equal(
    results.map(({ revision }) => revision),
    seen.map((one) => one + 1),
  );
  end();
});

test('passes error codes and details across threads and rejects unknown or malformed requests', async () => {
  const { client, server, end } = createFixture();
  const kinds: [number, Uint8Array][] = [
    [REQUEST.WRITE, new Uint8Array(3)],
    [REQUEST.GET, Uint8Array.of(2, 0, 0, 1, 65)],
    [REQUEST.GET, Uint8Array.of(99)],
    [REQUEST.SCAN, Uint8Array.of(2, 0, 0, 0, 1, 65, 1, 1)],
    [77, new Uint8Array(0)],
  ];
  const all = kinds.map(([kind, payload]) => failureOf(client.call(kind, payload, decodeResult, undefined)));
  server.drain();
  await turns(1);
  server.flush();
  const errors = await Promise.all(all);
  assert.equal(
    errors.map(({ code }) => code),
    ['INTERNAL', 'CORRUPT', 'PROTOCOL', 'COMPACTED', 'PROTOCOL'],
  );
  assert.equal(errors[1]!.details, { file: 'f', offset: 3 });
  end();
});

test('fails a cross-thread request when the reply has the wrong type', async () => {
  const { client, server, end } = createFixture({
    write: async () => ({ type: 'put', revision: 9 }) as CommandResult,
  });
  const odd = failureOf(
    client.call(
      REQUEST.WRITE,
      new Uint8Array(1),
      () => {
        throw new RangeError('odd');
      },
      undefined,
    ),
  );
  server.drain();
  await turns(1);
  server.flush();
  assert.is((await odd).code, 'INTERNAL');
  server.end();
  const after = client.call(REQUEST.WRITE, new Uint8Array(1), decodeResult, undefined);
  assert.is(server.drain(), 0, 'it ended');
  client.close();
  assert.is((await failureOf(after)).code, 'CLOSED');
  assert.throws(() => new Mailbox(new SharedArrayBuffer(8)), /invalid mailbox size: 8 bytes/);
  end();
});

test.run();
