/** A watch with `prevKv` whose events are compared with the model's after each request. */
import type { ApiEvent } from '../../../api/conformance/api_client.ts';
import type { MeteredNode } from './metered_node.ts';
import { difference, recordBytes, type Span } from './model.ts';
import type { Client } from './protocols.ts';

/** A revision with more previous values than this may end the watch. */
const MAX_PREVIOUS_BYTES = 64 * 1024 * 1024;
const MAX_RECONNECTS = 3;
const REFUSAL = /previous values of revision|request is too large/;

export class Watcher {
  readonly #client: Client;
  readonly #keys: Span;
  #received: ApiEvent[] = [];
  #end: { readonly error: unknown } | undefined;
  #wake = (): void => undefined;

  constructor(client: Client, keys: Span, fromRevision: number) {
    this.#client = client;
    this.#keys = keys;
    this.#open(fromRevision);
  }

  #open(fromRevision: number): void {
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
   * Waits for the events of one revision that concern this watcher, and returns their number. Returns 0
   * and watches on after that revision if the node may refuse it, and does.
   * @throws the error that ended the watch, or one that names a wrong event
   */
  async expect(events: readonly ApiEvent[], node: MeteredNode): Promise<number> {
    const { start, end } = this.#keys;
    const expected = events
      .filter(({ entry }) => entry.key >= start && entry.key < end)
      .map((event) => {
        // Not every client reports an event's lease.
        const { key, value, createRevision, modRevision, version } = event.entry;
        return { ...event, entry: { key, value, createRevision, modRevision, version } };
      });
    for (let reconnects = 0; this.#received.length < expected.length;) {
      if (this.#end === undefined) {
        await new Promise<void>((resolve) => (this.#wake = resolve));
        continue;
      }
      const { error } = this.#end;
      const revision = expected[0]!.entry.modRevision;
      const previousBytes = expected.reduce((sum, { previous }) => sum + recordBytes(previous), 0);
      if (previousBytes > MAX_PREVIOUS_BYTES && REFUSAL.test(String(error))) {
        this.#open(revision + 1);
        return 0;
      }
      // This process reads nothing while it decodes a large message, for seconds on a busy machine.
      if (reconnects++ === MAX_RECONNECTS || !(await node.hasDroppedSlowClient())) throw error;
      this.#open(revision);
    }
    const wrong = difference(this.#received.splice(0), expected);
    if (wrong !== undefined) throw new Error(`events${wrong}`);
    return expected.length;
  }
}
