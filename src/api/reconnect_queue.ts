/**
 * Asks clients to reconnect after the trust settings for their certificates change.
 *
 * Clients are asked in batches, because simultaneous reconnects would overload the node with handshakes.
 */
import type { RemoteEnd } from '../service/caller.ts';

const BATCH_SIZE = 200;

/** The reasons that a node sends when it drains a connection. */
export const CLOSING = 'the node is closing';
export const CERTIFICATES_CHANGED = 'TLS certificates changed: reconnect';

/** Returns true if the client presented a verified certificate in the handshake. */
export const hasClientCertificate = ({ certificateName }: RemoteEnd): boolean =>
  certificateName !== undefined;

export class ReconnectQueue<Connection> {
  readonly #requestReconnect: (connection: Connection) => void;
  #waiting: Connection[] = [];

  constructor(requestReconnect: (connection: Connection) => void) {
    this.#requestReconnect = requestReconnect;
  }

  /** Replaces the queue and starts the first batch. `connections` must include any that are still queued. */
  begin(connections: readonly Connection[]): void {
    this.#waiting = [...connections];
    this.runBatch();
  }

  /** Asks the next batch to reconnect. Call it about once per second. */
  runBatch(): void {
    for (const connection of this.#waiting.splice(0, BATCH_SIZE)) this.#requestReconnect(connection);
  }
}
