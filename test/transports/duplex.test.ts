/** Tests the node's side of a custom transport: the frames' contract, and transports that misbehave. */
import { Duplex, type DuplexOptions } from 'node:stream';
import * as assert from 'uvu/assert';
import type { Ports } from '../../src/foundation/ports.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { memoryNetwork, type PeerTransport } from '../../src/transports.ts';
import { DuplexConnector } from '../../transports/duplex_connector.ts';
import { StreamTransport } from '../../transports/stream_transport.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { transportConformance } from './conformance.ts';
import { FAST_RETRY_OPTIONS } from './tcp_lab.ts';

const ports = realPorts();
const over = (transport: PeerTransport, id: number, options: object = {}, report = (_: string) => {}) =>
  new StreamTransport({
    ...FAST_RETRY_OPTIONS,
    ...options,
    id,
    ports,
    connectors: [new DuplexConnector(transport, ports, report)],
  });

transportConformance(test, async (options) => {
  const network = memoryNetwork();
  const created: StreamTransport[] = [];
  const moved = new Set<number>();
  const accepted: [number, Duplex][] = [];
  const forStreamsOf = (method: 'pause' | 'resume') => (id: number) => {
    for (const [owner, stream] of accepted) if (owner === id) stream[method]();
  };
  return {
    create(id) {
      const inner = network.transport(`${moved.has(id) ? 'moved' : 'node'}-${id}`);
      const listen: PeerTransport['listen'] = (accept) =>
        inner.listen((stream) => {
          accepted.push([id, stream]);
          accept(stream);
        });
      created.push(over({ ...inner, listen }, id, options));
      return created.at(-1)!;
    },
    addressOf: async (_id, started) => started,
    move: (id) => void moved.add(id),
    stall: forStreamsOf('pause'),
    resume: forStreamsOf('resume'),
    close: async () => void (await Promise.all(created.map((one) => one.close()))),
  };
});

const fail = (): never => {
  throw new Error('broken');
};
const never = () => new Promise<never>(() => {});
const streamWith = (options: DuplexOptions) =>
  new Duplex({ read() {}, write: (_chunk, _encoding, done) => done(), ...options });
const delivering = (chunk: unknown) =>
  streamWith({
    objectMode: true,
    read() {
      this.push(chunk);
    },
  });

const DIALS: Record<string, [dial: () => unknown, reason: RegExp]> = {
  throws: [fail, /broken/],
  'rejects with no error': [() => Promise.reject(undefined), /undefined/],
  'never resolves': [never, /no handshake/],
  'returns nothing': [() => undefined, /no duplex stream/],
  'returns a destroyed stream': [() => streamWith({}).destroy(new Error('refused')), /refused/],
  'gives a stream whose write throws': [() => streamWith({ write: fail }), /broken/],
  'gives a stream whose write fails': [
    () => streamWith({ write: (_c, _e, done) => done(new Error('full')) }),
    /full/,
  ],
  'gives a stream whose read throws': [() => streamWith({ read: fail }), /broken/],
  'gives a stream that stalls and never closes': [
    () => streamWith({ write() {}, destroy() {} }),
    /no handshake/,
  ],
  'gives a stream whose destroy throws': [
    () => Object.assign(streamWith({}), { destroy: fail }),
    /no handshake/,
  ],
  'gives a stream of text': [() => delivering('text'), /type string, not bytes/],
  'gives an endless stream of zeros': [() => delivering(Buffer.alloc(100)), /invalid preamble/],
};

for (const [fault, [dial, reason]] of Object.entries(DIALS))
  test(`names the cause and reconnects when dial ${fault}`, async () => {
    const network = memoryNetwork();
    const sound = network.transport('a');
    const reasons: string[] = [];
    const a = over(
      { ...sound, dial: (...args) => (reasons.length > 0 ? sound.dial(...args) : (dial() as Duplex)) },
      1,
      {
        handshakeTimeoutMs: 100,
        onEvent: ({ error }: { error?: Error }) => error && reasons.push(error.message),
      },
    );
    const b = over(network.transport('b'), 2);
    try {
      a.setPeer(2, await b.start({ frame() {} }));
      await a.start({ frame() {} });
      await until(() => a.stats().connectedPeers === 1);
      assert.match(reasons[0]!, reason);
    } finally {
      await Promise.all([a.close(), b.close()]);
    }
  });

test('aborts a dial that it gives up, and destroys the stream if it still comes', async () => {
  const late = streamWith({});
  const dial: PeerTransport['dial'] = (_address, signal) =>
    new Promise((resolve) => signal.addEventListener('abort', () => resolve(late)));
  new DuplexConnector({ address: 'x://a', listen: never, dial }, ports, fail).dial('x://b', fail).destroy();
  await until(() => late.destroyed);
  late.emit('error', new Error('after the end'));
});

const hurried: Ports = {
  ...ports,
  timers: { ...ports.timers, after: (_ms, run) => ports.timers.after(1, run) },
};

test('fails to start when listen throws, stalls or gives no listener', async () => {
  for (const [listen, reason] of [
    [fail, 'broken'],
    [never, 'did not resolve'],
    [async () => {}, 'an object with close()'],
  ] as const) {
    const connector = new DuplexConnector(
      { address: 'x://a', listen: listen as never, dial: fail },
      hurried,
      fail,
    );
    const { message } = await failureOf(connector.listen({ accept: fail }));
    assert.match(message, 'cannot listen on x://a');
    assert.match(message, reason);
  }
});

test('closes and reports it when the close of the listener throws or stalls', async () => {
  const problems: string[] = [];
  for (const close of [fail, never]) {
    const transport = { address: 'x://a', listen: async () => ({ close }), dial: fail };
    const connector = new DuplexConnector(transport, hurried, (problem) => problems.push(problem));
    await connector.listen({ accept: fail });
    await connector.close();
  }
  assert.equal(problems, [
    'cannot close the listener: broken',
    'cannot close the listener: close() did not resolve within 3000 ms',
  ]);
});

test("turns off the Nagle delay of a transport's sockets, dialed or accepted", async () => {
  const switches: unknown[] = [];
  const socket = () => Object.assign(streamWith({}), { setNoDelay: (on: unknown) => switches.push(on) });
  const listen: PeerTransport['listen'] = async (accept) => {
    accept(socket());
    return { close: async () => undefined };
  };
  const connector = new DuplexConnector({ address: 'x://a', listen, dial: socket }, ports, fail);
  await connector.listen({ accept: (accepted) => accepted.destroy() });
  connector.dial('x://b', () => undefined).destroy();
  await connector.close();
  assert.equal(switches, [true, true]);
});

test.run();
