/** A minimal event emitter for byte streams that are not sockets. Listeners run in registration order. */

interface EventArguments {
  data: [chunk: Uint8Array];
  error: [error: Error];
  /** The connection is established. */
  connect: [];
  drain: [];
  end: [];
  close: [];
}
type Listener = (argument: unknown) => void;

export abstract class StreamEvents {
  readonly #listeners = new Map<keyof EventArguments, Listener[]>();

  on(event: 'data', listener: (chunk: Uint8Array) => void): void;
  on(event: 'error', listener: (error: Error) => void): void;
  on(event: 'connect' | 'drain' | 'end' | 'close', listener: () => void): void;
  on(event: keyof EventArguments, listener: (argument: never) => void): void {
    const listeners = this.#listeners.get(event) ?? [];
    // The cast is safe: the overloads above match each listener type to its event.
    listeners.push(listener as Listener);
    this.#listeners.set(event, listeners);
  }

  protected emit<Event extends keyof EventArguments>(
    event: Event,
    ...[argument]: EventArguments[Event]
  ): void {
    for (const listener of this.#listeners.get(event) ?? []) listener(argument);
  }
}
