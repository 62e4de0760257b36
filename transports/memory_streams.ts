/**
 * The in-memory transport: duplex streams between nodes of one process, in real time. The simulator needs
 * faults for single frames and virtual time, so it uses memory.ts.
 *
 * Invariants:
 * - Bytes are copied, and arrive in a later turn of the event loop, so that busy nodes cannot starve timers.
 * - No connection crosses a partition.
 */
import { Duplex } from 'node:stream';
import { invalidArgument, KvError } from '../src/foundation/errors.ts';
import { realPorts } from '../src/foundation/real_ports.ts';
import { isPeerAddress } from '../src/foundation/streams/address.ts';
import type { PeerTransport } from './peer_transport.ts';

/** Connects the nodes that take their transports from it, and no others. */
export interface InMemoryNetwork {
  /** Returns a transport with the address `memory://NAME`. */
  transport(name: string): PeerTransport;
  /**
   * Lets nodes reach only their own group, in place of any earlier partition. The nodes that no group names
   * form one more. Connections between groups break, and new ones wait.
   */
  partition(...groups: readonly (readonly string[])[]): void;
  /** Ends the partition. */
  heal(): void;
}

/** Creates a network inside this process, which needs no port. */
export function memoryNetwork(): InMemoryNetwork {
  return new Network();
}

const { timers } = realPorts();
const SCHEME = 'memory://';
const BUFFER_BYTES = 256 * 1024;

interface Link {
  readonly from: string;
  readonly to: string;
  readonly ends: readonly [dialer: Duplex, acceptor: Duplex];
  isAccepted: boolean;
}

class Network implements InMemoryNetwork {
  readonly #names = new Set<string>();
  readonly #listeners = new Map<string, { accept(stream: Duplex): void }>();
  readonly #links = new Set<Link>();
  #groupOf = new Map<string, number>();

  transport(name: string): PeerTransport {
    const address = `${SCHEME}${name}`;
    if (typeof name !== 'string' || /[,\s]|:\/\//.test(name) || !isPeerAddress(address))
      throw invalidArgument(`the transport's name is ${JSON.stringify(name)}, allowed: a word such as "a"`);
    this.#names.add(name);
    return {
      address,
      listen: async (accept) => {
        if (this.#listeners.has(name)) throw new KvError('UNAVAILABLE', 'address already in use');
        const listener = { accept };
        this.#listeners.set(name, listener);
        return { close: () => this.#listeners.get(name) === listener && this.#listeners.delete(name) };
      },
      dial: (to) => this.#dial(name, to.slice(SCHEME.length)),
    };
  }

  partition(...groups: readonly (readonly string[])[]): void {
    if (groups.length === 0 || !groups.every((group) => Array.isArray(group)))
      throw invalidArgument('partition takes an array of nodes for each group');
    const groupOf = new Map<string, number>();
    for (const [group, names] of groups.entries())
      for (const name of names) {
        if (!this.#names.has(name))
          throw invalidArgument(`this network has made no transport named ${JSON.stringify(name)}`);
        if ((groupOf.get(name) ?? group) !== group) throw invalidArgument(`node ${name} is in two groups`);
        groupOf.set(name, group);
      }
    this.#regroup(groupOf);
  }

  heal(): void {
    this.#regroup(new Map());
  }

  #regroup(groupOf: Map<string, number>): void {
    this.#groupOf = groupOf;
    for (const link of this.#links) {
      if (!link.isAccepted) this.#connect(link);
      else if (this.#isCut(link)) for (const end of link.ends) end.destroy();
    }
  }

  #isCut({ from, to }: Link): boolean {
    return this.#groupOf.get(from) !== this.#groupOf.get(to);
  }

  #dial(from: string, to: string): Duplex {
    const link: Link = { from, to, ends: streamPair(), isAccepted: false };
    this.#links.add(link);
    timers.afterIo(() => this.#connect(link));
    return link.ends[0].once('close', () => this.#links.delete(link));
  }

  #connect(link: Link): void {
    const [dialer, acceptor] = link.ends;
    if (link.isAccepted || dialer.destroyed || this.#isCut(link)) return;
    const listener = this.#listeners.get(link.to);
    link.isAccepted = true;
    if (listener !== undefined) listener.accept(acceptor);
    else dialer.destroy(new KvError('UNAVAILABLE', `no listener at ${SCHEME}${link.to} in this network`));
  }
}

/** Returns the two ends of a connection. Like a socket, an end delivers its last bytes before it closes. */
export function streamPair(): [Duplex, Duplex] {
  const one: StreamEnd = new StreamEnd(() => other);
  const other: StreamEnd = new StreamEnd(() => one);
  return [one, other];
}

class StreamEnd extends Duplex {
  readonly #other: () => StreamEnd;
  /** Completes the other end's write once this end has space again. */
  #resumeWriter: (() => void) | undefined;

  constructor(other: () => StreamEnd) {
    super({ allowHalfOpen: false, highWaterMark: BUFFER_BYTES });
    this.#other = other;
  }

  override _writev(chunks: { chunk: Buffer }[], done: () => void): void {
    const bytes = Buffer.concat(chunks.map(({ chunk }) => chunk));
    timers.afterIo(() => {
      const other = this.#other();
      if (other.destroyed || other.push(bytes) || other.destroyed) done();
      else other.#resumeWriter = done;
    });
  }

  override _read(): void {
    const resume = this.#resumeWriter;
    this.#resumeWriter = undefined;
    resume?.();
  }

  override _final(done: () => void): void {
    this.#other().push(null);
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this._read();
    timers.afterIo(() => this.#other().push(null));
    done(error);
  }
}
