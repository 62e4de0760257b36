/** An in-memory message bus for tests. It delivers messages synchronously. */
import type { Bus, BusMessage, BusSubscription, PublishOptions } from '../../../src/foundation/nats/bus.ts';

interface Subscriber {
  readonly pattern: readonly string[];
  readonly receive: (message: BusMessage) => void;
}

export class MemoryBus implements Bus {
  readonly problem = undefined;
  maxPayloadBytes = 1024 * 1024;
  #connected = true;
  readonly #subscribers = new Set<Subscriber>();
  readonly #listeners = new Set<(connected: boolean) => void>();

  get connected(): boolean {
    return this.#connected;
  }

  /** While disconnected, the bus drops all published messages. */
  set connected(connected: boolean) {
    this.#connected = connected;
    for (const listener of this.#listeners) listener(connected);
  }

  publish(subject: string, data: Uint8Array, { reply, headers }: PublishOptions = {}): void {
    if (!this.#connected) return;
    const all = headers ?? {};
    const found = [...this.#subscribers].filter(({ pattern }) => matches(pattern, subject));
    const message = {
      subject,
      reply,
      data,
      headers: { code: 0, keys: () => Object.keys(all), get: (name: string) => all[name] ?? '' },
    };
    for (const { receive } of found) receive(message);
    if (found.length > 0 || reply === undefined) return;
    const noResponders = { code: 503, keys: () => [], get: () => '' };
    for (const { pattern, receive } of [...this.#subscribers])
      if (matches(pattern, reply))
        receive({ subject: reply, data: new Uint8Array(0), headers: noResponders });
  }

  async flush(): Promise<void> {}

  subscribe(subject: string, receive: (message: BusMessage) => void): BusSubscription {
    const subscriber = { pattern: subject.split('.'), receive };
    this.#subscribers.add(subscriber);
    const close = (): void => void this.#subscribers.delete(subscriber);
    return { close, drain: async () => close() };
  }

  onChange(listener: (connected: boolean) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  async close(): Promise<void> {}
}

function matches(pattern: readonly string[], subject: string): boolean {
  const tokens = subject.split('.');
  return (
    tokens.length === pattern.length && pattern.every((token, at) => token === '*' || token === tokens[at])
  );
}
