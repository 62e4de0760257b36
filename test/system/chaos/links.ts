/**
 * Proxies every directed link of a cluster, both node-to-node and client-to-node.
 *
 * Each node advertises its proxy's address. The proxy identifies the dialer from the first frame
 * (hello_names.ts), which maps each direction of a connection to one directed link. A fault on the link from
 * A to B affects all bytes from A to B on any connection.
 *
 * Invariants:
 * - No connection outlives `close`.
 * - Faults can be set and cleared at any time, and affect both existing and new connections.
 */

import type { Socket } from 'node:net';
import { TcpProxy } from '../../support/tcp_proxy.ts';
import type { NameReader } from './hello_names.ts';
import { abort, type LinkCounts, type LinkFault, LinkPipe } from './link.ts';

const HELLO_TIMEOUT_MS = 15_000;
const MAX_HELLO_WAIT_BYTES = 64 * 1024;

/** A proxied connection. */
interface ProxiedConnection {
  readonly dialer: string;
  readonly target: string;
  readonly near: Socket;
  readonly far: Socket;
  readonly there: LinkPipe;
  readonly back: LinkPipe;
}

export interface ProxyOptions {
  /** Returns the name of the endpoint behind this proxy. */
  readonly name: () => string;
  /** The HOST:PORT to forward to. */
  readonly target: string;
  readonly port: number;
  /** The proxy's listen address. Defaults to 127.0.0.1. */
  readonly host?: string;
  /** Reads the dialer's name from the hello. If omitted, all connections are attributed to `dialer`. */
  readonly nameOf?: NameReader;
  readonly dialer?: () => string;
  /** Identifies the dialer of a TLS connection. */
  readonly tlsDialer?: (near: Socket) => string | undefined;
}

const TLS_HANDSHAKE = 22;

export class Links {
  readonly counts: LinkCounts & { connections: number } = {
    bytesPassed: 0,
    bytesSwallowed: 0,
    resets: 0,
    connections: 0,
  };
  readonly #faults = new Map<string, LinkFault>();
  readonly #proxies: TcpProxy[] = [];
  readonly #connections = new Set<ProxiedConnection>();
  readonly #random: () => number;

  constructor(random: () => number = Math.random) {
    this.#random = random;
  }

  /** Opens the proxy in front of one address of one node. */
  async open(options: ProxyOptions): Promise<void> {
    const relay = (near: Socket, dial: () => Socket): void => this.#accept(near, dial, options);
    this.#proxies.push(await TcpProxy.start(options.target, { ...options, relay }));
  }

  /** Sets the fault on the link from `from` to `to`. Passing undefined clears it. */
  set(from: string, to: string, fault: LinkFault | undefined): void {
    const link = linkKey(from, to);
    if (fault === undefined) this.#faults.delete(link);
    else this.#faults.set(link, fault);
    for (const passage of [...this.#connections]) {
      if (passage.dialer === from && passage.target === to) passage.there.faultChanged();
      else if (passage.dialer === to && passage.target === from) passage.back.faultChanged();
    }
  }

  fault(from: string, to: string): LinkFault | undefined {
    return this.#faults.get(linkKey(from, to));
  }

  /** Clears all faults. */
  heal(): void {
    this.#faults.clear();
    for (const { there, back } of [...this.#connections]) {
      there.faultChanged();
      back.faultChanged();
    }
  }

  /**
   * Resets the connections that `from` opened to `to`, on the dialer's side only. `from` reconnects
   * immediately, while the old in-flight data arrives `lateMs` later, alongside or after new data. Delay or
   * hold the link first so that data is in flight. Returns the number of affected connections.
   */
  overtake(from: string, to: string, lateMs: number): number {
    const overtaken = [...this.#connections].filter(({ dialer, target }) => dialer === from && target === to);
    for (const { near, there, back } of overtaken) {
      back.discard();
      there.setHolding(true);
      // The target sees this reset only after the buffered data.
      abort(near);
      setTimeout(() => there.setHolding(false), lateMs).unref();
    }
    return overtaken.length;
  }

  async close(): Promise<void> {
    for (const { there, back } of this.#connections) {
      there.discard();
      back.discard();
    }
    await Promise.all(this.#proxies.map((proxy) => proxy.close()));
  }

  /** Identifies the dialer, then connects it to the target. */
  #accept(near: Socket, dial: () => Socket, options: ProxyOptions): void {
    this.counts.connections++;
    const { nameOf } = options;
    if (nameOf === undefined) {
      this.#connectTarget(near, dial(), options.dialer?.() ?? '', new Uint8Array(0), options);
      return;
    }
    const timer = setTimeout(() => abort(near), HELLO_TIMEOUT_MS);
    let early = Buffer.alloc(0);
    const read = (chunk: Uint8Array): void => {
      early = Buffer.concat([early, chunk]);
      let dialer: string | undefined;
      try {
        if (early[0] === TLS_HANDSHAKE) {
          dialer = options.tlsDialer?.(near);
          if (dialer === undefined) abort(near);
        } else dialer = nameOf(early);
      } catch {
        // The dialer is not a Kvorum client or node, so drop the connection.
        abort(near);
        return;
      }
      if (dialer === undefined && early.length > MAX_HELLO_WAIT_BYTES) abort(near);
      if (dialer === undefined) return;
      clearTimeout(timer);
      near.off('data', read);
      near.off('end', gone);
      this.#connectTarget(near, dial(), dialer, early, options);
    };
    const gone = (): void => {
      near.destroy();
    };
    near.on('data', read);
    near.on('end', gone);
    near.on('close', () => clearTimeout(timer));
  }

  #connectTarget(near: Socket, far: Socket, dialer: string, early: Uint8Array, options: ProxyOptions): void {
    const target = options.name();
    const there = this.#createPipe(near, far, dialer, target);
    const back = this.#createPipe(far, near, target, dialer);
    const passage: ProxiedConnection = { dialer, target, near, far, there, back };
    this.#connections.add(passage);
    const closed = (): void => {
      if (!near.destroyed || !far.destroyed) return;
      there.discard();
      back.discard();
      this.#connections.delete(passage);
    };
    near.on('close', closed);
    far.on('close', closed);
    if (this.fault(target, dialer)?.kind === 'cut') back.reset();
    else if (early.length > 0) there.push(early);
  }

  #createPipe(from: Socket, to: Socket, source: string, destination: string): LinkPipe {
    return new LinkPipe(from, to, () => this.fault(source, destination), this.#random, this.counts);
  }
}

function linkKey(from: string, to: string): string {
  return `${from} ${to}`;
}
