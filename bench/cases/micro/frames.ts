/** A frame of 1 KiB through each transport, as a node sends it. Both ends run in this process. */
import { NatsBus } from '../../../src/foundation/nats/nats_bus.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import type { PeerConnector } from '../../../transports/connector.ts';
import { DuplexConnector } from '../../../transports/duplex_connector.ts';
import { memoryNetwork } from '../../../transports/memory_streams.ts';
import { NatsConnector } from '../../../transports/nats.ts';
import { StreamTransport } from '../../../transports/stream_transport.ts';
import { TcpConnector } from '../../../transports/tcp.ts';
import { eventually, freePorts } from '../../harness/processes.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { startNats } from '../../peers/nats_servers.ts';
import { expect } from './subject.ts';
import { timingOf } from './timing.ts';

const FRAME = new Uint8Array(1024);
const CONNECT_TIMEOUT_MS = 10_000;
const EXAMPLE = new URL('../../../../examples/websocket_transport/transport.js', import.meta.url);
const ports = realPorts();

export async function measureFrames(emit: Emit, options: BenchOptions): Promise<void> {
  const network = memoryNetwork();
  const { webSocketTransport } = await import(EXAMPLE.href);
  const free = await freePorts(2);
  const buses: NatsBus[] = [];
  const nats = await startNats(options, 1);
  const connectors: Record<string, (name: string) => PeerConnector> = {
    memory: (name) => new DuplexConnector(network.transport(name), ports, options.log),
    tcp: () => new TcpConnector({ listen: '127.0.0.1:0' }),
    websocket: () =>
      new DuplexConnector(
        webSocketTransport(`ws://127.0.0.1:${free.pop()}`, { secret: 'bench' }),
        ports,
        options.log,
      ),
    ...(nats && {
      nats(name) {
        buses.push(new NatsBus({ servers: nats.addresses, name, ports }));
        return new NatsConnector({ bus: buses.at(-1)!, cluster: 'bench', name, ports });
      },
    }),
  };
  try {
    for (const [kind, create] of Object.entries(connectors))
      await measureTransport(kind, create, emit, options.seconds * options.rounds);
  } finally {
    await Promise.all(buses.map((bus) => bus.close()));
    await nats?.stop();
  }
}

async function measureTransport(
  kind: string,
  create: (name: string) => PeerConnector,
  emit: Emit,
  seconds: number,
): Promise<void> {
  const end = (id: number): StreamTransport =>
    new StreamTransport({ id, clusterId: 1n, ports, connectors: [create(`node-${id}`)] });
  const [sender, receiver] = [end(1), end(2)];
  let missingBytes = 0;
  let waiting: { resolve(): void; reject(error: Error): void } | undefined;
  const send = (count: number): Promise<void> =>
    new Promise((resolve, reject) => {
      waiting = { resolve, reject };
      missingBytes = count * FRAME.length;
      for (let i = 0; i < count; i++) expect('the frames taken', Number(sender.send(2, [FRAME])), 1);
      sender.flush();
    });
  try {
    const address = await receiver.start({
      frame({ payload }) {
        missingBytes -= payload.length;
        if (missingBytes === 0) waiting?.resolve();
      },
    });
    sender.setPeer(2, address);
    await sender.start({
      frame: () => undefined,
      disconnected: (_peer, reason) => waiting?.reject(new Error(reason)),
    });
    await eventually(CONNECT_TIMEOUT_MS, async () =>
      expect('the connections', sender.stats().connectedPeers, 1),
    );
    for (const count of [1, 256]) {
      const timing = await timingOf({ count, run: () => send(count) }, seconds);
      const note = `${(1e6 / timing.opsPerSecond).toFixed(1)} us a frame, ${count} at a time`;
      emit({ peer: 'kvorum', case: `frame ${kind} ${count}`, ...timing, note });
    }
  } finally {
    await Promise.all([sender.close(), receiver.close()]);
  }
}
