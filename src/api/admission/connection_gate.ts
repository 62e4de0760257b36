/**
 * Limits the connections of one listener: in total, per address, and by the file descriptors and the heap
 * that the whole process has left.
 *
 * A connection may pass two gates. The first counts it while it is _silent_, which means until its TLS
 * handshake or its first bytes. That gate closes a refused connection without a message, because the protocol
 * is still unknown. The second gate belongs to the protocol, and sends the client the reason.
 *
 * Invariants:
 * - A lack of descriptors or heap never refuses a listener's first `ASSURED_CONNECTIONS`, so that a flood on
 *   one port leaves the others usable.
 * - Refused connections are limited in number too, and close within `REFUSED_TIMEOUT_MS`.
 * - Closing a connection releases everything that was counted for it.
 */

import { KvError } from '../../foundation/errors.ts';
import { ChurnMap } from '../../foundation/maps/churn_map.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { ListenerConfig } from '../../foundation/settings/config.ts';
import { addressLimitKey } from '../../foundation/streams/address.ts';
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import { isSocket } from '../../foundation/streams/net_streams.ts';
import { clientHeap } from '../../storage/heap_account.ts';
import { type Descriptors, processDescriptors } from './descriptors.ts';
import { REFUSED_TIMEOUT_MS, type RefusalEncoder, sendRefusal } from './refusal.ts';
import type { ClientLimit, RejectionLog } from './rejection_log.ts';

const SILENT_TIMEOUT_MS = 5_000;
const MAX_REFUSED = 256;
const ASSURED_CONNECTIONS = 8;
/** The heap of an idle connection, with the objects of one call. */
export const CONNECTION_BYTES = 8 * 1024;
/** A running call holds about this much heap, beside its request. */
const CALL_BYTES = 1_536;
/** A connection may run this many calls even when the clients' heap is used up. */
const ASSURED_CALLS = 2;
/** Connections keep their output buffers for reuse, together up to this share of the clients' heap. */
const KEPT_BUFFER_SHARE = 1 / 8;
let keptBufferBytes = 0;

/** The open connections of each remote address that has any. Several gates may share it. */
export type AddressCounts = ChurnMap<string, number>;

export interface GateOptions {
  readonly ports: Ports;
  readonly config: Pick<ListenerConfig, 'maxConnections' | 'maxConnectionsPerAddress'>;
  readonly rejections: RejectionLog;
  readonly addresses?: AddressCounts | undefined;
  /** Set for the first gate, which also closes a connection that stays silent for `SILENT_TIMEOUT_MS`. */
  readonly isSilent?: boolean;
  /** Encodes a refusal in the client's protocol. Default: Kvorum's binary protocol. */
  readonly encodeRefusal?: RefusalEncoder | undefined;
  readonly descriptors?: Descriptors;
}

const heapMessage = (): string =>
  `the node's heap for connections, calls and watches is used up (heap_clients, ${clientHeap.limitBytes} bytes)`;

/** The heap that one client holds: its connection, its running calls and their small requests. */
export class ClientHeap {
  #heldBytes = 0;
  #calls = 0;
  #bufferBytes = 0;
  #isClosed = false;

  /** True if the clients' heap is used up, and this connection already runs its `ASSURED_CALLS`. */
  get isFull(): boolean {
    return this.#calls >= ASSURED_CALLS && clientHeap.freeBytes <= 0;
  }

  /** The error for a further call, if there is no room for it. */
  get refusal(): KvError | undefined {
    return this.isFull ? new KvError('OVERLOADED', `${heapMessage()}; retry later`) : undefined;
  }

  beginCall(requestBytes: number): void {
    this.#calls++;
    this.add(CALL_BYTES + requestBytes);
  }

  endCall(requestBytes: number): void {
    this.#calls--;
    this.add(-CALL_BYTES - requestBytes);
  }

  add(bytes: number): void {
    if (this.#isClosed) return;
    this.#heldBytes += bytes;
    clientHeap.add(bytes);
  }

  /** Returns whether the connection may keep output buffers of this size. Otherwise it must drop them. */
  keepsBuffers(bytes: number): boolean {
    if (bytes === this.#bufferBytes) return true;
    keptBufferBytes -= this.#bufferBytes;
    const fits = !this.#isClosed && keptBufferBytes + bytes <= KEPT_BUFFER_SHARE * clientHeap.limitBytes;
    this.#bufferBytes = fits ? bytes : 0;
    keptBufferBytes += this.#bufferBytes;
    return fits;
  }

  close(): void {
    this.keepsBuffers(0);
    this.add(-this.#heldBytes);
    this.#isClosed = true;
  }
}

export class ConnectionGate {
  readonly #options: GateOptions;
  readonly #addresses: AddressCounts;
  readonly #descriptors: Descriptors;
  /** Maps each counted connection to the function that stops counting it, oldest first. */
  readonly #open = new Map<ByteStream, () => void>();
  readonly #refused = new Set<ByteStream>();

  constructor(options: GateOptions) {
    this.#options = options;
    this.#addresses = options.addresses ?? new ChurnMap();
    this.#descriptors = options.descriptors ?? processDescriptors;
  }

  /** Counts a connection until it closes or `leave` is called. Returns undefined if it was refused. */
  admit(stream: ByteStream): ClientHeap | undefined {
    const { ports, rejections, isSilent } = this.#options;
    const { remoteAddress } = stream;
    stream.on('error', () => stream.destroy());
    this.#descriptors.track(stream);
    // Streams in tests and in the simulator have no address.
    const address = remoteAddress === undefined ? undefined : addressLimitKey(remoteAddress);
    const [limit, reason] = this.#exceededLimit(stream, address) ?? [];
    if (limit !== undefined && reason !== undefined) {
      rejections.record(limit, reason, remoteAddress);
      // Out of descriptors or heap, the first gate closes its oldest connection and admits the new one.
      // Otherwise connections that never send anything could keep all clients out.
      const [oldest] = isSilent && limit !== 'silent_connections' ? this.#open.keys() : [];
      if (oldest === undefined) return void this.#refuse(stream, new KvError('OVERLOADED', reason));
      this.leave(oldest);
      oldest.destroy();
    }
    const heap = new ClientHeap();
    heap.add(CONNECTION_BYTES);
    this.#count(address, 1);
    const timer = isSilent ? ports.timers.after(SILENT_TIMEOUT_MS, () => stream.destroy()) : undefined;
    this.#open.set(stream, () => {
      timer?.cancel();
      heap.close();
      this.#count(address, -1);
    });
    stream.on('close', () => this.leave(stream));
    return heap;
  }

  /** Stops counting a connection, such as one that moves to the second gate. A second call does nothing. */
  leave(stream: ByteStream): void {
    this.#open.get(stream)?.();
    this.#open.delete(stream);
  }

  /**
   * Closes the newest connections if half of the reserved descriptors are in use, as when storage has opened
   * more files since they were admitted. Call it periodically.
   */
  shed(): void {
    if (this.#open.size <= ASSURED_CONNECTIONS) return;
    const lackingCount = -this.#spareDescriptors();
    if (lackingCount < this.#descriptors.reserve / 2) return;
    const sockets = [...this.#open.keys()].filter(isSocket);
    for (const socket of sockets.slice(ASSURED_CONNECTIONS).slice(-lackingCount)) {
      this.#options.rejections.record('descriptors', this.#descriptorMessage, socket.remoteAddress);
      socket.destroy();
    }
  }

  /** Closes the connections that no listener has taken over. */
  close(): void {
    for (const stream of this.#refused) stream.destroy();
    if (this.#options.isSilent) for (const stream of this.#open.keys()) stream.destroy();
  }

  #exceededLimit(stream: ByteStream, address: string | undefined): [ClientLimit, string] | undefined {
    const { config, isSilent } = this.#options;
    const { maxConnections, maxConnectionsPerAddress } = config;
    const isFull = this.#open.size >= maxConnections;
    if (
      isFull ||
      (address !== undefined && (this.#addresses.get(address) ?? 0) >= maxConnectionsPerAddress)
    ) {
      if (isSilent) return ['silent_connections', 'too many open connections have not sent any data yet'];
      return isFull
        ? ['connections', `too many connections: the limit is ${maxConnections} (server.maxConnections)`]
        : [
            'connections_per_address',
            `too many connections from one address: the limit is ${maxConnectionsPerAddress} (server.maxConnectionsPerAddress)`,
          ];
    }
    if (this.#open.size < ASSURED_CONNECTIONS) return undefined;
    // The first gate admits a few connections beyond the limit, so that the second can send them a refusal.
    const graceCount = isSilent ? this.#graceCount : 0;
    if (isSocket(stream) && this.#spareDescriptors() + graceCount < 0)
      return ['descriptors', this.#descriptorMessage];
    if (CONNECTION_BYTES * (1 - graceCount) > clientHeap.freeBytes)
      return ['memory', `too many connections: ${heapMessage()}`];
    return undefined;
  }

  /** How many reserved descriptors may serve connections that are only kept open to be refused. */
  get #graceCount(): number {
    return Math.floor(this.#descriptors.reserve / 4);
  }

  get #descriptorMessage(): string {
    return `too many connections: the limit on open files is ${this.#descriptors.limit} (ulimit -n)`;
  }

  #spareDescriptors(): number {
    return this.#descriptors.spareCount(this.#options.ports.clock.monotonicMs());
  }

  #count(address: string | undefined, change: number): void {
    if (address === undefined) return;
    const count = (this.#addresses.get(address) ?? 0) + change;
    if (count === 0) this.#addresses.delete(address);
    else this.#addresses.set(address, count);
  }

  #refuse(stream: ByteStream, error: KvError): void {
    const { ports, config, isSilent, encodeRefusal } = this.#options;
    const lacksDescriptors = isSocket(stream) && this.#spareDescriptors() + this.#graceCount < 0;
    if (isSilent || lacksDescriptors || this.#refused.size >= Math.min(MAX_REFUSED, config.maxConnections)) {
      stream.destroy();
      return;
    }
    this.#refused.add(stream);
    const timer = ports.timers.after(REFUSED_TIMEOUT_MS, () => stream.destroy());
    stream.on('close', () => {
      timer.cancel();
      this.#refused.delete(stream);
    });
    sendRefusal(stream, error, encodeRefusal);
  }
}
