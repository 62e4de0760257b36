/**
 * One node of a cluster for tests: a server with its disk and its clients' connections in memory.
 *
 * Invariants: stops and restarts take effect in the order of the calls. A stopped node has no timer.
 */
import type { Duplex } from 'node:stream';
import { streamPair } from '../../../transports/memory_streams.ts';
import { KvError } from '../../foundation/errors.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import type { Listen, ListenEvents } from '../../foundation/streams/byte_stream.ts';
import type { KvorumNode } from '../../node/node.ts';
import { MemoryDisk } from '../../storage/disk/memory_disk.ts';
import { type CheckedOptions, type RunningServer, startServerOn } from '../start_server.ts';

export class TestNode {
  readonly #options: CheckedOptions;
  readonly #disk = new MemoryDisk();
  readonly #connections = new Set<Duplex>();
  #listener: ListenEvents | undefined;
  #server: RunningServer | undefined;
  #cancelTimers: (() => void) | undefined;
  #lastChange: Promise<void> = Promise.resolve();

  constructor(options: CheckedOptions) {
    this.#options = options;
  }

  /** Undefined while the node is stopped. */
  get running(): KvorumNode | undefined {
    return this.#server?.node;
  }

  /** Opens a client's connection. */
  dial(): Duplex {
    if (this.#listener === undefined) return refusedStream('the node is stopped');
    const [client, server] = streamPair();
    this.#connections.add(server.once('close', () => this.#connections.delete(server)));
    this.#listener.accept(server);
    return client;
  }

  restart(): Promise<void> {
    return this.#inOrder(async () => {
      await this.#stop();
      const { ports, cancelTimers } = cancellablePorts();
      this.#cancelTimers = cancelTimers;
      this.#server = await startServerOn({ ports, disk: this.#disk, listen: this.#listen }, this.#options);
    });
  }

  stop(): Promise<void> {
    return this.#inOrder(() => this.#stop());
  }

  #inOrder(change: () => Promise<void>): Promise<void> {
    this.#lastChange = this.#lastChange.then(change, change);
    return this.#lastChange;
  }

  async #stop(): Promise<void> {
    const server = this.#server;
    this.#server = undefined;
    this.#disconnect();
    try {
      await server?.kill();
    } finally {
      this.#cancelTimers?.();
    }
  }

  readonly #listen: Listen = async (address, events) => {
    this.#listener = events;
    return { address, close: async () => this.#disconnect() };
  };

  #disconnect(): void {
    this.#listener = undefined;
    for (const connection of this.#connections) connection.destroy();
  }
}

export const refusedStream = (reason: string): Duplex =>
  streamPair()[0].destroy(new KvError('UNAVAILABLE', reason));

/** A stopped server lets a few short delays run out, which a test runner would report as open handles. */
function cancellablePorts(): { readonly ports: Ports; cancelTimers(): void } {
  const real = realPorts();
  const pending = new Set<TimerHandle>();
  let isCancelled = false;
  const after = (delayMs: number, run: () => void): TimerHandle => {
    const timer = real.timers.after(delayMs, () => {
      pending.delete(timer);
      run();
    });
    if (isCancelled) timer.cancel();
    else pending.add(timer);
    return {
      cancel() {
        pending.delete(timer);
        timer.cancel();
      },
    };
  };
  return {
    ports: { ...real, timers: { ...real.timers, after } },
    cancelTimers() {
      isCancelled = true;
      for (const timer of pending) timer.cancel();
    },
  };
}
