/** The reader threads of an in-process store. */

import { KvError } from '../../foundation/errors.ts';
import { unrefPorts } from '../../foundation/real_ports.ts';
import type { Config } from '../../foundation/settings/config.ts';
import { MemtablePublisher } from '../../storage/threads/memtable_publisher.ts';
import type { ReaderService } from './mailbox_server.ts';
import { ReaderHub } from './reader_hub.ts';
import { ReaderThread } from './reader_thread.ts';

/** Returns the memory that the node shares with `readers` threads, or undefined if there are none. */
export function publisherFor(readers: number | undefined): MemtablePublisher | undefined {
  if (readers === undefined || readers === 0) return undefined;
  const publisher = new MemtablePublisher(readers);
  if (process.versions['bun'] !== undefined)
    throw new KvError('UNSUPPORTED', 'Bun crashes when a reader thread ends: omit `readers`, or use Node.js');
  return publisher;
}

/** A node or a replica. */
export interface ReadersSource {
  readonly publisher: MemtablePublisher;
  readonly service: ReaderService & { status(): { revision: number; compactRevision: number } };
}

export class StoreReaders {
  readonly threads: readonly ReaderThread[];
  readonly #hub: ReaderHub;

  constructor({ publisher, service }: ReadersSource, config: Config, strict: boolean | undefined) {
    // Publish the initial revisions. The engine publishes only when it applies an entry, and log replay may
    // have applied none.
    const { revision, compactRevision } = service.status();
    publisher.publishRevision(revision);
    publisher.publishCompacted(compactRevision);
    const limits = { ...config.limits, requestTimeoutMs: config.node.requestTimeoutMs, strict };
    this.#hub = new ReaderHub({ publisher, service, timers: unrefPorts().timers, limits });
    this.threads = Array.from(
      { length: publisher.readers },
      (_, index) => new ReaderThread(this.#hub, index),
    );
  }

  async close(): Promise<void> {
    this.#hub.close();
    await Promise.all(this.threads.map((thread) => thread.terminate()));
  }
}
