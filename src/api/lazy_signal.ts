/** A lazily created AbortSignal that aborts when a call's client disconnects or the node closes. */

import { onAbort } from '../client/requests/call_options.ts';
import { KvError } from '../foundation/errors.ts';
import { clientGoneError } from '../service/client_gone.ts';

export class LazySignal {
  #controller: AbortController | undefined;
  #reason: KvError | undefined;

  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.#reason !== undefined) this.#controller.abort(this.#reason);
    return this.#controller.signal;
  }

  clientGone(): void {
    this.#abort(clientGoneError());
  }

  closing(): void {
    this.#abort(new KvError('CLOSED', 'the node is closing'));
  }

  #abort(reason: KvError): void {
    this.#reason ??= reason;
    this.#controller?.abort(this.#reason);
  }
}

/** Returns the `onLeaving` of a call that ends when `signal` aborts. */
export const leavingOn =
  (signal: AbortSignal) =>
  (listener: () => void): (() => void) => {
    if (signal.aborted) listener();
    return onAbort(signal, listener);
  };
