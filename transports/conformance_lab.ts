/** The transports and streams of one conformance case. It limits every wait, and closes all that it opens. */
import type { Duplex } from 'node:stream';
import { asError, messageOf } from '../src/foundation/errors.ts';
import { isBytes, propertyOf } from '../src/foundation/is_object.ts';
import { sleep, within } from '../src/foundation/pacing/sleep.ts';
import { realPorts } from '../src/foundation/real_ports.ts';
import { checkTransport } from './check_transport.ts';
import { MAX_RECORD_BYTES } from './checked_records.ts';
import { isDuplex } from './duplex_socket.ts';
import type { PeerListener, PeerTransport } from './peer_transport.ts';

/** Returns a new transport with an address of its own. `name` is a word that no other call gets. */
export type TransportFactory = (name: string) => PeerTransport | Promise<PeerTransport>;

/** One end of a connection, with all that it has received. */
export class LabStream {
  readonly stream: Duplex;
  receivedBytes = 0;
  /** Why no more bytes will arrive. */
  ending: string | undefined;
  readonly #chunks: Buffer[] = [];

  constructor(stream: unknown) {
    if (!isDuplex(stream)) throw new Error('the transport gave no duplex stream of node:stream');
    this.stream = stream;
    const end = (why: string): void => {
      this.ending ??= why;
      stream.destroy();
    };
    stream.on('error', (error) => end(messageOf(error)));
    for (const event of ['end', 'close']) stream.on(event, () => end('the stream ended'));
    stream.on('data', (chunk: unknown) => {
      if (!isBytes(chunk)) return end(`it delivered a chunk of type ${typeof chunk}, not bytes`);
      this.#chunks.push(Buffer.from(chunk));
      this.receivedBytes += chunk.length;
    });
    stream.resume();
  }

  /** Writes as a node does: a new buffer once the last is taken. Never rejects: a failure ends the stream. */
  async send(bytes: Uint8Array, sizeOf: (write: number) => number = () => MAX_RECORD_BYTES): Promise<void> {
    try {
      for (let at = 0, write = 0; at < bytes.length && this.ending === undefined; write++) {
        const chunk = Buffer.from(new Uint8Array(bytes.subarray(at, at + sizeOf(write))).buffer);
        at += chunk.length;
        await new Promise((resolve) => this.stream.write(chunk, resolve));
      }
    } catch (error) {
      this.stream.destroy(asError(error));
    }
  }

  /** Removes and returns the received bytes. */
  take(): Buffer {
    this.receivedBytes = 0;
    return Buffer.concat(this.#chunks.splice(0));
  }
}

export interface LabNode {
  readonly transport: PeerTransport;
  readonly accepted: LabStream[];
  listener: PeerListener | undefined;
}

export class ConformanceLab {
  readonly #create: TransportFactory;
  readonly #timeoutMs: number;
  readonly #ports = realPorts();
  readonly #nodes: LabNode[] = [];
  readonly #streams: LabStream[] = [];
  #acceptFailure: Error | undefined;

  constructor(create: TransportFactory, timeoutMs: number) {
    this.#create = create;
    this.#timeoutMs = timeoutMs;
  }

  noise(count: number): Buffer {
    return Buffer.from(this.#ports.random.bytes(count));
  }

  /** Returns a new node that listens. */
  async node(): Promise<LabNode> {
    const created = this.#create(`node-${this.noise(6).toString('hex')}`);
    const transport = await this.#within('the function gave no transport', created);
    checkTransport(transport);
    if (this.#nodes.some((other) => other.transport.address === transport.address))
      throw new Error(`two transports have the address ${transport.address}: give each its own`);
    const node: LabNode = { transport, accepted: [], listener: undefined };
    this.#nodes.push(node);
    await this.listen(node);
    return node;
  }

  async listen(node: LabNode): Promise<void> {
    const { address } = node.transport;
    const listening = node.transport.listen((stream) => {
      try {
        node.accepted.push(this.#track(stream));
      } catch (error) {
        this.#acceptFailure = asError(error);
      }
    });
    const listener = await this.#within('listen() did not resolve', listening);
    if (typeof propertyOf(listener, 'close') !== 'function')
      throw new Error('listen() must resolve to an object with close()');
    node.listener = listener;
    if (node.transport.address !== address) throw new Error('listen() changed the address');
  }

  /** Closes the listener and then its connections, in the order that a stopping node does. */
  async stop(node: LabNode): Promise<void> {
    const { listener } = node;
    node.listener = undefined;
    const closed = listener?.close();
    for (const { stream } of node.accepted) stream.destroy();
    await this.#within('close() did not resolve', closed);
  }

  async dial(from: LabNode, to: LabNode, timeoutMs = this.#timeoutMs): Promise<LabStream> {
    const attempt = new AbortController();
    try {
      const dialed = from.transport.dial(to.transport.address, attempt.signal);
      if (isDuplex(dialed)) return this.#track(dialed);
      return this.#track(await within(this.#ports, timeoutMs, 'dial() did not resolve', dialed));
    } catch (error) {
      attempt.abort();
      throw error;
    }
  }

  /** Opens a connection, on which the dialer writes first and at once, and the acceptor answers. */
  async connect(from: LabNode, to: LabNode): Promise<[dialer: LabStream, acceptor: LabStream]> {
    const earlier = to.accepted.length;
    const dialer = await this.dial(from, to);
    const hello = this.noise(32);
    void dialer.send(hello);
    await this.until(
      () => to.accepted.length > earlier || dialer.ending !== undefined,
      'accept was not called',
    );
    const acceptor = to.accepted[earlier];
    if (acceptor === undefined)
      throw new Error(`cannot connect to ${to.transport.address}: ${dialer.ending}`);
    await this.receive(acceptor, hello, dialer);
    await this.transfer(acceptor, dialer, 32);
    return [dialer, acceptor];
  }

  transfer(from: LabStream, to: LabStream, count: number, sizeOf?: (write: number) => number): Promise<void> {
    const bytes = this.noise(count);
    void from.send(bytes, sizeOf);
    return this.receive(to, bytes, from);
  }

  /** Fails unless exactly these bytes arrive. The time limit applies to a pause, so a slow link passes. */
  async receive(end: LabStream, sent: Buffer, sender: LabStream): Promise<void> {
    while (end.receivedBytes < sent.length) {
      const before = end.receivedBytes;
      const problem = `only ${before} of ${sent.length} bytes arrived`;
      if (end.ending !== undefined)
        throw new Error(`${problem}; receiver: ${end.ending}; sender: ${sender.ending ?? 'open'}`);
      await this.until(() => end.receivedBytes > before || end.ending !== undefined, problem);
    }
    const received = end.take();
    if (received.equals(sent)) return;
    const offset = received.findIndex((byte, at) => byte !== sent[at]);
    throw new Error(`bytes were changed, lost, repeated or reordered at offset ${offset} of ${sent.length}`);
  }

  async until(holds: () => boolean, problem: string): Promise<void> {
    if (!(await this.holdsWithin(holds, this.#timeoutMs)))
      throw new Error(`${problem} within ${this.#timeoutMs} ms`);
  }

  async holdsWithin(holds: () => boolean, limitMs: number): Promise<boolean> {
    const { clock } = this.#ports;
    for (const endMs = clock.monotonicMs() + limitMs; !holds(); await sleep(this.#ports, 1)) {
      if (this.#acceptFailure !== undefined) throw this.#acceptFailure;
      if (clock.monotonicMs() > endMs) return false;
    }
    return true;
  }

  async close(): Promise<void> {
    for (const { stream } of this.#streams) stream.destroy();
    await Promise.all(this.#nodes.map((node) => this.stop(node)));
  }

  #within<T>(problem: string, work: T): Promise<Awaited<T>> {
    return within(this.#ports, this.#timeoutMs, problem, work);
  }

  #track(stream: unknown): LabStream {
    const tracked = new LabStream(stream);
    this.#streams.push(tracked);
    return tracked;
  }
}
