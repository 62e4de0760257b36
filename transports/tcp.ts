/** Connects peers over TCP. */

import { createServer, connect as netConnect, type Server, type Socket } from 'node:net';
import { KvError, listenFailed } from '../src/foundation/errors.ts';
import {
  formatAddress,
  type HostPort,
  isPeerAddress,
  parseAddress,
} from '../src/foundation/streams/address.ts';
import { listenIfFree } from '../src/foundation/streams/free_port.ts';
import {
  type ConnectorEvents,
  isPlainEndpoint,
  type PeerConnector,
  type PeerIdentity,
  type PeerSocket,
  plainEndpoint,
  stripPlainScheme,
} from './connector.ts';

export type AcceptEvents = Pick<ConnectorEvents, 'accept' | 'refused' | 'credentialsChanged'>;

/** Creates client and server sockets, for either plain TCP or TLS (tls_sockets.ts). */
export interface SocketLayer {
  /** Opens a connection. Calls `ready` once when it is writable, after any TLS handshake. */
  dial(address: HostPort, ready: () => void): Socket;
  /** Creates a server that passes each ready connection to `accept`. The caller starts listening. */
  createServer(events: AcceptEvents): Server;
  verifierFor?(socket: PeerSocket): PeerIdentity | undefined;
  /** Returns whether to dial the peer in plaintext because it did not understand the last TLS handshake. */
  lacksTls?(address: HostPort): boolean;
  close?(): void;
}

/** TCP keepalive stops firewalls from dropping idle connections, such as those between two followers. */
export const SOCKET_OPTIONS = { noDelay: true, keepAlive: true, keepAliveInitialDelay: 30_000 } as const;

const plainSockets: SocketLayer = {
  dial(address, ready) {
    return netConnect({ host: address.host, port: address.port, ...SOCKET_OPTIONS }, ready);
  },
  createServer({ accept }) {
    return createServer(SOCKET_OPTIONS, accept);
  },
};

export interface TcpConnectorOptions {
  /** HOST:PORT to listen on. Port 0 selects a free port. */
  readonly listen: string;
  /** HOST:PORT advertised to peers. Defaults to `listen`. Port 0 is replaced by the bound port. */
  readonly advertise?: string | undefined;
  /** Default: plain TCP. */
  readonly sockets?: SocketLayer | undefined;
}

export class TcpConnector implements PeerConnector {
  readonly scheme = 'tcp';
  readonly #listen: HostPort;
  readonly #advertise: HostPort;
  readonly #sockets: SocketLayer;
  #server: Server | undefined;

  /** @throws KvError CONFIG_INVALID */
  constructor({ listen, advertise = listen, sockets = plainSockets }: TcpConnectorOptions) {
    this.#listen = configuredAddress('listen', listen);
    this.#advertise = configuredAddress('advertise', advertise);
    this.#sockets = sockets;
  }

  dial(address: string, ready: () => void): PeerSocket {
    const sockets = isPlainEndpoint(address) ? plainSockets : this.#sockets;
    return sockets.dial(parseAddress(stripPlainScheme(address)), ready);
  }

  verifierFor(socket: PeerSocket): PeerIdentity | undefined {
    return this.#sockets.verifierFor?.(socket);
  }

  plainAlternativeTo(endpoint: string): string | undefined {
    const lacksTls = isPeerAddress(endpoint) && this.#sockets.lacksTls?.(parseAddress(endpoint));
    return lacksTls === true ? plainEndpoint(endpoint) : undefined;
  }

  async listen(events: ConnectorEvents): Promise<string> {
    const { host, port } = this.#listen;
    const server = this.#sockets.createServer(events);
    this.#server = server;
    await new Promise<void>((resolve, reject) => {
      server.once('error', (cause) => reject(listenFailed(formatAddress(host, port), cause)));
      server.once('close', () => reject(new KvError('CLOSED', 'the transport is closed')));
      listenIfFree(server, port, host, () => {
        server.removeAllListeners('error');
        // A failed accept, for example with no file descriptors left, affects only that connection.
        server.on('error', (error) => events.acceptFailed(error.message));
        resolve();
      });
    });
    const bound = server.address();
    if (bound === null || typeof bound === 'string')
      throw new KvError('INTERNAL', 'the TCP server has no listen address');
    const advertised = this.#advertise;
    return formatAddress(advertised.host, advertised.port === 0 ? bound.port : advertised.port);
  }

  close(): Promise<void> {
    return new Promise((resolve) => {
      if (this.#server === undefined) resolve();
      else this.#server.close(() => resolve());
      this.#sockets.close?.();
    });
  }
}

function configuredAddress(name: string, given: string): HostPort {
  try {
    return parseAddress(given);
  } catch (cause) {
    throw new KvError('CONFIG_INVALID', `${name} is ${JSON.stringify(given)}, allowed: HOST:PORT`, { cause });
  }
}
