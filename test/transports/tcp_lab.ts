/** Fixtures for the TCP transport tests: nodes, proxies and misbehaving raw clients. */
import { connect, createServer, type Server, type Socket } from 'node:net';
import { parseAddress } from '../../src/foundation/streams/address.ts';
import { FrameDecoder } from '../../src/wire/bytes/frame.ts';
import type { PeerEvent, StreamTransportOptions } from '../../transports/stream_transport.ts';
import { StreamTransport } from '../../transports/stream_transport.ts';
import { TcpConnector, type TcpConnectorOptions } from '../../transports/tcp.ts';
import { TcpProxy } from '../support/tcp_proxy.ts';
import { testPorts } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { TestNode } from './conformance.ts';

export const FAST_RETRY_OPTIONS = {
  clusterId: 77n,
  listen: '127.0.0.1:0',
  reconnectMinMs: 5,
  reconnectMaxMs: 50,
  refusedRetryMs: 50,
} as const;

export type TcpOptions = Omit<StreamTransportOptions, 'connectors'> & TcpConnectorOptions;

/** Creates a transport with only a TCP connector. */
export function tcpTransport({ listen, advertise, sockets, ...options }: TcpOptions): StreamTransport {
  return new StreamTransport({ ...options, connectors: [new TcpConnector({ listen, advertise, sockets })] });
}

type AddTest = (name: string, run: () => Promise<void>) => void;
export type Scenario = (name: string, run: (lab: Lab) => Promise<void>) => void;

/** Returns a function that registers tests. Each test gets its own `Lab`, which is closed afterwards. */
export function scenariosOf(test: AddTest): Scenario {
  return (name, run) =>
    test(name, async () => {
      const lab = new Lab();
      try {
        await run(lab);
      } finally {
        await lab.close();
      }
    });
}

export class Lab {
  readonly #cleanups: (() => Promise<unknown> | undefined)[] = [];
  readonly events: PeerEvent[] = [];

  async node(id: number, options: Partial<TcpOptions> = {}): Promise<TestNode & { tcp: StreamTransport }> {
    const tcp = tcpTransport({
      ...FAST_RETRY_OPTIONS,
      id,
      ports: testPorts,
      onEvent: (event) => void this.events.push(event),
      ...options,
    });
    this.#cleanups.push(() => tcp.close());
    const node = Object.assign(new TestNode(id, tcp), { tcp });
    node.address = await tcp.start({
      frame: ({ from, payload }) => {
        if (node.onFrame !== undefined) node.onFrame(from, payload);
        else node.inbox.push({ from, payload });
      },
      connected: (peer) => void node.connected.add(peer),
      disconnected: (peer, reason) => {
        node.connected.delete(peer);
        node.lost.push(reason);
      },
      receiving: (peer) => void node.receiving.set(peer, node.inbox.length),
      unreachable: (peer) => void node.unreachable.add(peer),
    });
    return node;
  }

  async proxy(target: string): Promise<{ proxy: TcpProxy; address: string }> {
    const proxy = await TcpProxy.start(target);
    this.#cleanups.push(() => proxy.close());
    return { proxy, address: proxy.address };
  }

  /** Connects a raw TCP client that records the frames it receives. */
  rawClient(address: string): RawClient {
    const socket = connect(parseAddress(address));
    const rawClient = new RawClient(socket);
    this.#cleanups.push(() => {
      socket.destroy();
      return undefined;
    });
    return rawClient;
  }

  /** Starts a raw TCP server on a free local port. */
  async server(accept: (socket: Socket) => void): Promise<{ server: Server; address: string }> {
    const sockets = new Set<Socket>();
    const server = createServer((socket) => {
      sockets.add(socket);
      socket.on('error', () => {});
      accept(socket);
    });
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    this.#cleanups.push(() => {
      for (const socket of sockets) socket.destroy();
      return new Promise((resolve) => server.close(resolve));
    });
    const bound = server.address();
    if (bound === null || typeof bound === 'string') throw new Error('no address');
    return { server, address: `127.0.0.1:${bound.port}` };
  }

  async close(): Promise<void> {
    for (const cleanup of this.#cleanups.reverse()) await cleanup();
  }
}

export class RawClient {
  readonly socket: Socket;
  closed = false;
  readonly received: Uint8Array[] = [];
  constructor(socket: Socket) {
    this.socket = socket;
    const decoder = new FrameDecoder(1 << 20);
    socket.on('data', (chunk: Buffer) => decoder.push(chunk, (payload) => void this.received.push(payload)));
    socket.on('error', () => {});
    socket.on('close', () => {
      this.closed = true;
    });
  }
}

export function framed(payload: Uint8Array): Buffer {
  const header = Buffer.alloc(4);
  header.writeUInt32LE(payload.length);
  return Buffer.concat([header, payload]);
}

/**
 * Asserts that a new peer can still deliver a frame to `node`, which shows that a misbehaving client did not
 * affect others.
 */
export async function assertStillServes(lab: Lab, node: TestNode): Promise<void> {
  const peer = await lab.node(90);
  peer.transport.setPeer(node.id, node.address);
  const before = node.inbox.length;
  await peer.sendWithRetry(node.id, [Buffer.from('well?')]);
  await until(() => node.inbox.length === before + 1, 'others are served');
}
