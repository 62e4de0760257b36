/**
 * Asks clients to reconnect after the trust settings for their certificates change.
 *
 * Clients are asked in batches, because simultaneous reconnects would overload the node with handshakes.
 */
import type { RemoteEnd } from '../service/caller.ts';

const ASKED_AT_ONCE = 200;

/** The reasons that a node sends when it drains a connection. */
export const CLOSING = 'the node is closing';
export const CERTIFICATES_CHANGED = 'certificates have changed: connect again';

/** Returns true if the client presented a verified certificate in the handshake. */
export const showedCertificate = ({ certificateName }: RemoteEnd): boolean => certificateName !== undefined;

export class LeavingClients<Connection> {
  readonly #ask: (connection: Connection) => void;
  #waiting: Connection[] = [];

  constructor(ask: (connection: Connection) => void) {
    this.#ask = ask;
  }

  /** Replaces the queue and starts the first batch. `connections` must include any that are still queued. */
  begin(connections: readonly Connection[]): void {
    this.#waiting = [...connections];
    this.askSome();
  }

  /** Asks the next batch to reconnect. Call it about once per second. */
  askSome(): void {
    for (const connection of this.#waiting.splice(0, ASKED_AT_ONCE)) this.#ask(connection);
  }
}
