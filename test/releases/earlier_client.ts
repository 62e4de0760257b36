/**
 * Runs a client of an earlier release in a loop. It writes each key once, reads it back and records every
 * operation.
 */
import { KvError } from '../../src/foundation/errors.ts';
import type { Store } from '../../src/index.ts';
import { sleep } from '../support/waiting.ts';
import type { Recorder } from '../system/chaos/recorder.ts';

const NAME = 'earlier';
const VALUE_BYTES = 60;
const PAUSE_MS = 5;

export class EarlierClient {
  successes = 0;
  readonly #store: Store;
  readonly #recorder: Recorder;
  readonly #done: Promise<void>;
  #running = true;

  /** @param store a client created by the earlier release's library */
  constructor(store: Store, recorder: Recorder) {
    this.#store = store;
    this.#recorder = recorder;
    this.#done = this.#loop();
  }

  async stop(): Promise<void> {
    this.#running = false;
    await this.#done;
    await this.#store.close();
  }

  async #loop(): Promise<void> {
    for (let number = 1; this.#running; number++) {
      const key = `a/${NAME}/${number}`;
      const { name, text } = this.#recorder.value(VALUE_BYTES);
      const steps = [{ type: 'put', key, value: name, ttlMs: 0 }] as const;
      const operation = this.#recorder.begin({ client: NAME, kind: 'put', steps });
      try {
        const { revision } = await this.#store.put(key, text);
        this.#recorder.ok(operation, { revision, results: [{ type: 'put' }] });
        const found = await this.#store.get(key);
        if (found === undefined || this.#recorder.name(found) !== name)
          this.#recorder.failures.push(`${key} was acknowledged and is not there`);
        this.successes++;
      } catch (error) {
        this.#recorder.failed(operation, toCurrentKvError(error));
      }
      await sleep(PAUSE_MS);
    }
  }
}

/** Converts an error to this build's `KvError`, because each build has its own error class. */
function toCurrentKvError(error: unknown): unknown {
  const { code, message, maybeApplied } = error as KvError;
  return typeof code === 'string' ? new KvError(code, message, { maybeApplied }) : error;
}
