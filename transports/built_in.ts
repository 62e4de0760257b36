/**
 * TCP and NATS as `PeerTransport`s.
 *
 * Given to `startServer`, each stands for its settings, so its node has peer TLS and sender checks, and can
 * share a cluster with `kvorum serve`. Their `listen` and `dial` serve programs that build on them.
 */
import { Duplex } from 'node:stream';
import { invalidArgument, KvError } from '../src/foundation/errors.ts';
import { propertyOf } from '../src/foundation/is_object.ts';
import { disconnectedMessage } from '../src/foundation/nats/bus.ts';
import type { BusStream } from '../src/foundation/nats/bus_stream.ts';
import { NatsBus } from '../src/foundation/nats/nats_bus.ts';
import type { NatsOptions } from '../src/foundation/nats/nats_options.ts';
import { within } from '../src/foundation/pacing/sleep.ts';
import { realPorts } from '../src/foundation/real_ports.ts';
import {
  isNatsName,
  natsAddress,
  parseAddress,
  splitPeerAddress,
} from '../src/foundation/streams/address.ts';
import { dialTcp, listenTcp } from '../src/foundation/streams/net_streams.ts';
import { NatsConnector } from './nats.ts';
import type { PeerTransport } from './peer_transport.ts';

/** A registered symbol, because each CommonJS entry point has its own copy of this module. */
const BUILT_IN = Symbol.for('kvorum.builtInTransport');
const NATS_CONNECT_TIMEOUT_MS = 10_000;

type TransportSettings = Readonly<Record<string, Readonly<Record<string, unknown>>>>;
type BuiltIn = PeerTransport & { readonly settings: TransportSettings };

const builtIn = (settings: TransportSettings, transport: PeerTransport): PeerTransport =>
  Object.assign(transport, { [BUILT_IN]: { ...transport, settings } satisfies BuiltIn });

/** Returns the settings that a transport stands for, unless a program has made or changed it. */
export function settingsOf(transport: PeerTransport): TransportSettings | undefined {
  const original = propertyOf(transport, BUILT_IN) as BuiltIn | undefined;
  const parts = ['address', 'listen', 'dial'] as const;
  return parts.every((part) => original?.[part] === transport[part]) ? original?.settings : undefined;
}

const withoutScheme = (address: string): string => splitPeerAddress(address).join();

/**
 * Returns the transport over TCP. For `startServer`, it equals the setting `server.peerListen`.
 * @param address HOST:PORT to listen on.
 * @throws KvError INVALID_ARGUMENT
 */
export function tcpTransport(address: string): PeerTransport {
  const peerListen = typeof address === 'string' ? withoutScheme(address) : address;
  parseAddress(peerListen);
  return builtIn(
    { server: { peerListen } },
    {
      address: peerListen,
      // A failed accept costs only that connection, which its dialer reports.
      listen: (accept) => listenTcp(peerListen, { accept, failed: () => undefined }),
      dial: (to) => dialTcp(withoutScheme(to)),
    },
  );
}

/** The options of `natsTransport`. */
export interface NatsTransportOptions extends NatsOptions {
  /** This node's unique name. Its address is `nats://NODE`. */
  readonly node: string;
  /** Separates clusters that share NATS servers. Defaults to `main`. */
  readonly cluster?: string | undefined;
}

/**
 * Returns the transport through NATS servers. For `startServer`, it equals the `nats` settings, so the node
 * also serves NATS clients.
 * @throws KvError INVALID_ARGUMENT
 */
export function natsTransport(options: NatsTransportOptions): PeerTransport {
  const { servers, node, cluster = 'main' } = { ...options };
  if (!Array.isArray(servers) || servers.length === 0)
    throw invalidArgument('natsTransport needs servers: an array of strings, each HOST:PORT or a URL');
  for (const [option, name] of Object.entries({ node, cluster }))
    if (typeof name !== 'string' || !isNatsName(name))
      throw invalidArgument(`natsTransport needs ${option}: up to 64 letters, digits, - and _`);
  let listening: NatsConnector | undefined;
  return builtIn(
    { nats: { ...options, servers: servers.join() } },
    {
      address: natsAddress(node),
      async listen(accept) {
        const ports = realPorts();
        const bus = new NatsBus({ ...options, name: `kvorum ${node}`, ports });
        const connector = new NatsConnector({ bus, cluster, name: node, ports });
        const close = (): Promise<void> => connector.close().then(() => bus.close());
        const connected = new Promise<void>((restored) => {
          void connector.listen({ accept: (stream) => accept(duplexOf(stream)), restored });
        });
        await within(ports, NATS_CONNECT_TIMEOUT_MS, 'no connection', connected).catch(async (cause) => {
          const error = new KvError('UNAVAILABLE', disconnectedMessage(bus), { cause });
          await close();
          throw error;
        });
        await bus.flush();
        listening = connector;
        return { close };
      },
      dial(to) {
        if (listening === undefined)
          throw new KvError('UNAVAILABLE', 'the transport must listen before it dials');
        return duplexOf(listening.dial(to, () => undefined));
      },
    },
  );
}

function duplexOf(stream: BusStream): Duplex {
  let onDrain: (() => void) | undefined;
  const drained = (): void => {
    const done = onDrain;
    onDrain = undefined;
    done?.();
  };
  const duplex = new Duplex({
    allowHalfOpen: false,
    read: () => stream.resume(),
    write(chunk: Buffer, _encoding, done) {
      if (stream.write(chunk) || stream.destroyed) done();
      else onDrain = done;
    },
    final: (done) => (stream.destroyed ? done() : stream.end(done)),
    destroy(error, done) {
      stream.destroy();
      done(error);
    },
  });
  stream.on('data', (chunk) => duplex.push(chunk) || stream.pause());
  stream.on('drain', drained);
  stream.on('error', (error) => duplex.destroy(error));
  stream.on('close', () => {
    duplex.push(null);
    drained();
  });
  return duplex;
}
