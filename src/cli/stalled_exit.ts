/**
 * Ends a node whose disk does not answer while it stops. Its files would never close, and `process.exit`
 * would wait for the threads that are blocked on the disk. To the data, this is a crash of the process.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Server } from '../server/start_server.ts';
import { NodeDisk } from '../storage/disk/node_disk.ts';
import { EXIT_FAILED, note } from './terminal/output.ts';

const CHECK_MS = 1_000;
/** Longer than the handover of leadership and of pending calls. */
const MAX_STALLED_CHECKS = 10;

export class StalledExit {
  readonly #server: Server;
  readonly #path: string;
  readonly #drainMs: number;
  #isWatching = false;
  #isSyncing = false;
  #stalledChecks = 0;

  constructor(server: Server, path: string, drainMs: number) {
    this.#server = server;
    this.#path = path;
    this.#drainMs = drainMs;
  }

  /** Call it when the node begins to stop. It probes the disk, which a closing node no longer watches. */
  async watch(): Promise<void> {
    if (this.#isWatching) return;
    this.#isWatching = true;
    await sleep(this.#drainMs, undefined, { ref: false });
    const answered = (): void => {
      this.#isSyncing = false;
    };
    while (this.#stalledChecks < MAX_STALLED_CHECKS) {
      // An error is an answer too, and the node reports its own.
      if (!this.#isSyncing) new NodeDisk().syncDirectory(this.#path).then(answered, answered);
      this.#isSyncing = true;
      await sleep(CHECK_MS, undefined, { ref: false });
      this.#stalledChecks = this.#isSyncing || this.#isReported ? this.#stalledChecks + 1 : 0;
    }
    this.exitNow();
  }

  exitNow(): never {
    if (this.#stalledChecks > 0 || this.#isReported) {
      note('kvorum: the disk does not answer: ending without closing the files');
      process.kill(process.pid, 'SIGKILL');
    }
    process.exit(EXIT_FAILED);
  }

  get #isReported(): boolean {
    return this.#server.service.summary().isDiskStalled === true;
  }
}
