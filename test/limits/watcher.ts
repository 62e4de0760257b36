/** A watch with `prevKv` whose events are compared with the model's after each request. */
import type { ApiEvent } from '../api/conformance/api_client.ts';
import { difference, type Span } from './model.ts';
import type { Client } from './protocols.ts';

export class Watcher {
  readonly #client: Client;
  readonly #keys: Span;
  #received: ApiEvent[] = [];
  #end: { readonly error: unknown } | undefined;
  #wake = (): void => undefined;

  constructor(client: Client, keys: Span, fromRevision: number) {
    this.#client = client;
    this.#keys = keys;
    this.open(fromRevision);
  }

  /** REQUIRES: an earlier watch has ended. */
  open(fromRevision: number): void {
    this.#received = [];
    this.#end = undefined;
    const read = async (): Promise<never> => {
      for await (const event of this.#client.watch(this.#keys, fromRevision)) {
        this.#received.push(event);
        this.#wake();
      }
      throw new Error('the watch ended without an error');
    };
    read().catch((error: unknown) => {
      this.#end = { error };
      this.#wake();
    });
  }

  /**
   * Waits for the events of one revision that concern this watcher, and returns their number.
   * @throws the error that ended the watch, or one that names a wrong event
   */
  async expect(events: readonly ApiEvent[]): Promise<number> {
    const { start, end } = this.#keys;
    const expected = events
      .filter(({ entry }) => entry.key >= start && entry.key < end)
      .map(({ entry: { lease: _, ...entry }, ...event }) => ({ ...event, entry }));
    while (this.#received.length < expected.length) {
      if (this.#end !== undefined) throw this.#end.error;
      await new Promise<void>((resolve) => (this.#wake = resolve));
    }
    const wrong = difference(this.#received.splice(0), expected);
    if (wrong !== undefined) throw new Error(`events${wrong}`);
    return expected.length;
  }
}
