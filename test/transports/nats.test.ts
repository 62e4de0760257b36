/** Runs the transport conformance suite on the NATS connector with a real NATS server. */
// needs: nats-server

import { NatsBus } from '../../src/foundation/nats/nats_bus.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { NatsConnector } from '../../transports/nats.ts';
import { StreamTransport } from '../../transports/stream_transport.ts';
import { requireBinaries } from '../support/binaries.ts';
import { NatsServer } from '../support/nats_server.ts';
import { test } from '../support/suite.ts';
import { TcpProxy } from '../support/tcp_proxy.ts';
import { type TransportHarness, transportConformance } from './conformance.ts';
import { FAST_RETRY_OPTIONS } from './tcp_lab.ts';

const binaries = requireBinaries(['nats-server']);

if (binaries !== undefined) {
  let server: NatsServer;
  test.before(async () => {
    server = await NatsServer.start(binaries['nats-server']);
  });
  test.after(() => server.stop());

  transportConformance(test, async (options) => {
    const cluster = `test-${Math.random().toString(36).slice(2)}`;
    const created: { readonly bus: NatsBus; readonly transport: StreamTransport }[] = [];
    // Each node connects to the server through its own proxy, which the test can stall.
    const proxies = await Promise.all(Array.from({ length: 5 }, () => TcpProxy.start(server.address)));
    const names = new Map<number, string>();
    const harness: TransportHarness = {
      create(id) {
        const ports = realPorts();
        const name = names.get(id) ?? `node-${id}`;
        const bus = new NatsBus({ servers: [proxies[id - 1]!.address], name, ports });
        const ways = [new NatsConnector({ bus, cluster, name, ports })];
        const transport = new StreamTransport({
          ...FAST_RETRY_OPTIONS,
          ...options,
          id,
          ports,
          connectors: ways,
        });
        created.push({ bus, transport });
        return transport;
      },
      addressOf: async (_id, started) => started,
      move: (id) => void names.set(id, `moved-${id}`),
      stall: (id) => proxies[id - 1]!.freeze(),
      resume: (id) => proxies[id - 1]!.thaw(),
      async close() {
        await Promise.all(created.map(({ transport }) => transport.close()));
        await Promise.all(created.map(({ bus }) => bus.close()));
        for (const proxy of proxies) await proxy.close();
      },
    };
    return harness;
  });

  test.run();
}
