/**
 * A store or command that has a shared directory open. It is the owner, or a guest that takes over when the
 * owner is gone (docs/internals/decisions/0026_the_lock_holder_serves_the_others.md).
 *
 * Invariants:
 * - Only the directory lock decides who owns. A paused owner keeps it, and its guests wait.
 * - A takeover never creates a store, nor opens another than the one that was joined.
 * - A guest of a server never takes over, which would lock the server out when it restarts.
 */

import { KvError } from '../../foundation/errors.ts';
import { sleep } from '../../foundation/pacing/sleep.ts';
import { realPorts, unrefPorts } from '../../foundation/real_ports.ts';
import type { Dial } from '../../foundation/streams/byte_stream.ts';
import { type Identity, readIdentity } from '../../node/directory/identity.ts';
import { asStorageError } from '../../node/stop_reason.ts';
import { NodeDisk } from '../../storage/disk/node_disk.ts';
import { belongsToServer, dialDirectory, isServed } from './directory_socket.ts';
import type { Owner, OwnerOptions } from './owner.ts';
import { SOCKET_FILE } from './socket_kind.ts';

const POLL_MS = 20;
/** The pause after a takeover has failed for another reason than the lock. */
const RETRY_MS = 1_000;
/** How long a holder of the lock may take to create its socket. */
const SOCKET_WAIT_MS = 2_000;

interface ParticipantOptions extends OwnerOptions {
  readonly takesOver: boolean;
}

/** Returns undefined if the directory holds no store. @throws KvError CORRUPT, STORAGE_FAILED */
export async function identityIn(path: string): Promise<Identity | undefined> {
  const disk = new NodeDisk();
  try {
    return (await disk.exists(`${path}/node.json`)) ? await readIdentity(disk, path) : undefined;
  } catch (error) {
    throw asStorageError(error);
  }
}

export class Participant {
  owner: Owner | undefined;
  /** Called when a lost connection is worth dialling again. */
  onServed: () => void = () => undefined;
  /** Called after a takeover. */
  onOwned: (owner: Owner) => void = () => undefined;
  readonly #options: ParticipantOptions;
  #clusterId: string | undefined;
  #isServersGuest = false;
  #isClosed = false;
  #polling: Promise<void> | undefined;
  #lastFailure = '';

  private constructor(options: ParticipantOptions) {
    this.#options = options;
  }

  /** @throws KvError LOCKED if the holder does not share; any error of opening a store */
  static async open(options: ParticipantOptions): Promise<Participant> {
    const participant = new Participant(options);
    const ports = realPorts();
    let deadlineMs: number | undefined;
    let holder = '';
    while (!(await isServed(options.path))) {
      try {
        participant.owner = await participant.#own();
        return participant;
      } catch (error) {
        if (!isLocked(error)) throw error;
        // Short programs pass the lock on, and each has its own time to create the socket.
        if (deadlineMs === undefined || error.message !== holder)
          deadlineMs = ports.clock.monotonicMs() + SOCKET_WAIT_MS;
        holder = error.message;
        if (ports.clock.monotonicMs() >= deadlineMs) throw notSharedError(error);
      }
      await sleep(ports, POLL_MS);
    }
    participant.#isServersGuest = belongsToServer(options.path);
    participant.#clusterId = (await identityIn(options.path))?.clusterId;
    return participant;
  }

  /** The options that lead a cluster client to the owner, whatever addresses the members have. */
  readonly transport: { endpoints: string[]; addressOf: () => string; dial: Dial } = {
    endpoints: [SOCKET_FILE],
    addressOf: () => SOCKET_FILE,
    dial: () => {
      const { path } = this.#options;
      if (this.owner?.dial !== undefined) return this.owner.dial();
      return dialDirectory(path)
        .once('connect', () => {
          this.#isServersGuest ||= belongsToServer(path);
        })
        .once('close', () => {
          this.#polling ??= this.#pollForOwner().finally(() => {
            this.#polling = undefined;
          });
        });
    },
  };

  /** Names the store that the owner serves, which a new directory does not say yet when it is joined. */
  joined(clusterId: string): void {
    this.#clusterId = clusterId;
  }

  /** Gives up taking over. Resolves once `owner` is final. REQUIRES: the caller keeps the process alive. */
  async stopTakeover(): Promise<void> {
    this.#isClosed = true;
    await this.#polling;
  }

  async close(): Promise<void> {
    await this.stopTakeover();
    await this.owner?.stop();
  }

  async #own(): Promise<Owner> {
    // Imported lazily, because a guest may never need a node.
    const { startOwner } = await import('./owner.ts');
    return startOwner(this.#options);
  }

  /** Runs until some process serves the directory. Never rejects. */
  async #pollForOwner(): Promise<void> {
    const { path, logger } = this.#options;
    const ports = unrefPorts();
    let retryAtMs = 0;
    while (!this.#isClosed) {
      await sleep(ports, POLL_MS);
      try {
        if (await isServed(path)) return this.onServed();
        if (ports.clock.monotonicMs() >= retryAtMs) await this.#takeOver();
      } catch (error) {
        if (isLocked(error)) continue;
        retryAtMs = ports.clock.monotonicMs() + RETRY_MS;
        if (String(error) !== this.#lastFailure) logger.error(`cannot take over ${path}`, { error });
        this.#lastFailure = String(error);
      }
    }
  }

  async #takeOver(): Promise<void> {
    const { path, takesOver } = this.#options;
    if (!takesOver || this.#isServersGuest || this.owner !== undefined) return;
    const known = this.#clusterId;
    if (known !== undefined && (await identityIn(path))?.clusterId !== known)
      throw new KvError('CLUSTER_MISMATCH', 'the store was removed or replaced: open it again');
    if (this.#isClosed) return;
    this.owner = await this.#own();
    this.onOwned(this.owner);
  }
}

const isLocked = (error: unknown): error is KvError => error instanceof KvError && error.code === 'LOCKED';

function notSharedError(cause: KvError): KvError {
  const message = `${cause.message}, which does not share it: open it there with \`shared: true\`, or wait if that is a server that is starting. A folder that holds no socket cannot be shared`;
  return new KvError('LOCKED', message, { cause, details: cause.details });
}
