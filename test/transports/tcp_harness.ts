/**
 * The TCP harness for the conformance suite. Each node is behind a proxy that can stall and that keeps its
 * address when the node restarts.
 */
import type { StreamTransport } from '../../transports/stream_transport.ts';
import type { SocketLayer } from '../../transports/tcp.ts';
import { TcpProxy } from '../support/tcp_proxy.ts';
import { testPorts } from '../support/virtual_time.ts';
import type { HarnessOptions, TransportHarness } from './conformance.ts';
import { FAST_RETRY_OPTIONS, tcpTransport } from './tcp_lab.ts';

/** @param sockets creates each transport's socket layer. The default is plain TCP. */
export async function tcpHarness(
  options: HarnessOptions,
  sockets?: () => SocketLayer,
): Promise<TransportHarness> {
  const created: StreamTransport[] = [];
  const proxies = new Map<number, TcpProxy>();
  const all: TcpProxy[] = [];
  return {
    create(id) {
      const transport = tcpTransport({
        ...FAST_RETRY_OPTIONS,
        ...options,
        id,
        ports: testPorts,
        sockets: sockets?.(),
      });
      created.push(transport);
      return transport;
    },
    async addressOf(id, started) {
      const known = proxies.get(id);
      if (known !== undefined) {
        known.target = started;
        return known.address;
      }
      const proxy = await TcpProxy.start(started);
      all.push(proxy);
      proxies.set(id, proxy);
      return proxy.address;
    },
    move: (id) => void proxies.delete(id),
    stall: (id) => proxies.get(id)!.freeze(),
    resume: (id) => proxies.get(id)!.thaw(),
    async close() {
      for (const transport of created) await transport.close();
      for (const proxy of all) await proxy.close();
    },
  };
}
