/** Listeners of a byte stream that is no socket, called in the order in which they were added. */

interface Arguments {
  data: [chunk: Uint8Array];
  error: [error: Error];
  /** Bytes can be sent. */
  connect: [];
  drain: [];
  end: [];
  close: [];
}
type Listener = (argument: unknown) => void;

export abstract class StreamEvents {
  readonly #listeners = new Map<keyof Arguments, Listener[]>();

  on(event: 'data', listener: (chunk: Uint8Array) => void): void;
  on(event: 'error', listener: (error: Error) => void): void;
  on(event: 'connect' | 'drain' | 'end' | 'close', listener: () => void): void;
  on(event: keyof Arguments, listener: (argument: never) => void): void {
    const known = this.#listeners.get(event) ?? [];
    // What it takes is what its event gives: the declarations above see to that.
    known.push(listener as Listener);
    this.#listeners.set(event, known);
  }

  protected emit<Event extends keyof Arguments>(event: Event, ...[argument]: Arguments[Event]): void {
    for (const listener of this.#listeners.get(event) ?? []) listener(argument);
  }
}
