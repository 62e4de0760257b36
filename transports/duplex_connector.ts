/**
 * Connects peers over a program's `PeerTransport`.
 *
 * Invariant: no call to the transport is awaited without a time limit, and only a failed `listen` fails the
 * caller.
 */

import { asError, listenFailed, messageOf } from '../src/foundation/errors.ts';
import { propertyOf } from '../src/foundation/is_object.ts';
import { within } from '../src/foundation/pacing/sleep.ts';
import type { Ports } from '../src/foundation/ports.ts';
import { schemeOf } from '../src/foundation/streams/address.ts';
import type { ConnectorEvents, PeerConnector, PeerSocket } from './connector.ts';
import { DuplexSocket, isDuplex } from './duplex_socket.ts';
import type { PeerListener, PeerTransport } from './peer_transport.ts';

const LISTEN_TIMEOUT_MS = 30_000;
const CLOSE_TIMEOUT_MS = 3_000;

export class DuplexConnector implements PeerConnector {
  readonly scheme: string;
  readonly #transport: PeerTransport;
  readonly #ports: Ports;
  readonly #report: (problem: string) => void;
  #listener: PeerListener | undefined;
  #isClosed = false;

  /** @param report Receives the transport's failures that belong to no connection. */
  constructor(transport: PeerTransport, ports: Ports, report: (problem: string) => void) {
    this.scheme = schemeOf(transport.address);
    this.#transport = transport;
    this.#ports = ports;
    this.#report = report;
  }

  dial(address: string, ready: () => void): PeerSocket {
    const socket = new DuplexSocket(address, this.#ports, this.#report);
    let attempt: AbortController | undefined = new AbortController();
    socket.on('connect', ready);
    socket.on('close', () => attempt?.abort());
    const open = async (signal: AbortSignal): Promise<void> => {
      const dialed = this.#transport.dial(address, signal);
      // A stream may emit its error before an `await` returns.
      socket.attach(isDuplex(dialed) ? dialed : await dialed);
      attempt = undefined;
    };
    open(attempt.signal).catch((error) => socket.fail(error));
    return socket;
  }

  async listen({ accept }: Pick<ConnectorEvents, 'accept'>): Promise<string> {
    const { address } = this.#transport;
    try {
      await within(this.#ports, LISTEN_TIMEOUT_MS, 'listen() did not resolve', this.#open(accept));
    } catch (error) {
      this.#isClosed = true;
      throw listenFailed(address, asError(error));
    }
    return address;
  }

  async #open(accept: ConnectorEvents['accept']): Promise<void> {
    const listener = await this.#transport.listen((stream) => {
      const remote = propertyOf(stream, 'remoteAddress');
      const name = typeof remote === 'string' ? remote : `${this.scheme}://`;
      const socket = new DuplexSocket(name, this.#ports, this.#report);
      socket.attach(stream);
      accept(socket);
    });
    if (typeof propertyOf(listener, 'close') !== 'function')
      throw new Error('listen() must resolve to an object with close()');
    this.#listener = listener;
    if (this.#isClosed) await this.close();
  }

  async close(): Promise<void> {
    const listener = this.#listener;
    this.#listener = undefined;
    this.#isClosed = true;
    try {
      await within(this.#ports, CLOSE_TIMEOUT_MS, 'close() did not resolve', listener?.close());
    } catch (error) {
      this.#report(`cannot close the listener: ${messageOf(error)}`);
    }
  }
}
