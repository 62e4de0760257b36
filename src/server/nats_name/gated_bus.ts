/**
 * A view of a bus that can be shut. While it is shut, it has no subscriptions and appears disconnected, so
 * its user ends its streams and waits, as in an outage of NATS.
 */
import type { Bus, BusMessage, BusSubscription, PublishOptions } from '../../foundation/nats/bus.ts';

interface Entry {
  readonly subscribe: () => BusSubscription;
  current: BusSubscription | undefined;
}

export class GatedBus implements Bus {
  readonly #bus: Bus;
  readonly #mayPublish: ((subject: string) => boolean) | undefined;
  readonly #entries = new Set<Entry>();
  readonly #listeners = new Set<(connected: boolean) => void>();
  readonly #unsubscribe: () => void;
  #shutBecause: string | undefined;

  /**
   * @param shutBecause Why the view starts shut.
   * @param mayPublish By default all messages pass, even while it is shut, to answer running calls.
   */
  constructor(bus: Bus, shutBecause: string, mayPublish?: (subject: string) => boolean) {
    this.#bus = bus;
    this.#shutBecause = shutBecause;
    this.#mayPublish = mayPublish;
    this.#unsubscribe = bus.onChange(() => {
      if (this.#shutBecause === undefined) this.#notify();
    });
  }

  /** Shuts the view for the given reason, or opens it if there is none. */
  setShut(because: string | undefined): void {
    const isChange = (because === undefined) !== (this.#shutBecause === undefined);
    this.#shutBecause = because;
    if (!isChange) return;
    for (const entry of this.#entries) {
      entry.current?.close();
      entry.current = because === undefined ? entry.subscribe() : undefined;
    }
    if (this.#bus.connected) this.#notify();
  }

  get connected(): boolean {
    return this.#shutBecause === undefined && this.#bus.connected;
  }

  get problem(): string | undefined {
    return this.#bus.connected ? (this.#shutBecause ?? this.#bus.problem) : this.#bus.problem;
  }

  get server(): string | undefined {
    return this.#bus.server;
  }

  get maxPayloadBytes(): number {
    return this.#bus.maxPayloadBytes;
  }

  publish(subject: string, data: Uint8Array, options?: PublishOptions): void {
    if (this.#mayPublish?.(subject) !== false) this.#bus.publish(subject, data, options);
  }

  flush(): Promise<void> {
    return this.#bus.flush();
  }

  subscribe(subject: string, receive: (message: BusMessage) => void, queue?: string): BusSubscription {
    const subscribe = (): BusSubscription => this.#bus.subscribe(subject, receive, queue);
    const entry: Entry = { subscribe, current: this.#shutBecause === undefined ? subscribe() : undefined };
    this.#entries.add(entry);
    const remove = (): BusSubscription | undefined =>
      this.#entries.delete(entry) ? entry.current : undefined;
    return { close: () => remove()?.close(), drain: async () => remove()?.drain() };
  }

  onChange(listener: (connected: boolean) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** Leaves the bus itself open. */
  async close(): Promise<void> {
    this.#unsubscribe();
  }

  #notify(): void {
    for (const listener of [...this.#listeners]) listener(this.connected);
  }
}
