/**
 * Worker thread for flushes and merges, started by worker_runner.ts. Runs an `InlineRunner` with its own disk
 * and synchronous I/O.
 *
 * Invariants:
 * - Each job sends exactly one response: its tables or an error.
 * - A merge requests a byte grant before each chunk of work. While it waits, this thread receives pending
 *   flushes and cancellations.
 */
import './thread_output.ts';
import { parentPort } from 'node:worker_threads';
import { KvError } from '../../../foundation/errors.ts';
import type { MaybePromise } from '../../../foundation/record.ts';
import { NodeDisk } from '../../disk/node_disk.ts';
import { touchPages } from '../../memtable/touch_pages.ts';
import type { TableInfo } from '../format/format.ts';
import { type FromWorker, serializeError, type ToWorker } from './job_messages.ts';
import { InlineRunner, type MergeControl } from './job_runner.ts';

/** Minimum size of a byte grant. One message per step would cost more than the step itself. */
const MIN_GRANT_BYTES = 1024 * 1024;

/** Worker-side proxy for the parent thread's `MergeControl`. */
class MergeControlProxy implements MergeControl {
  cancelled = false;
  readonly #requestGrant: (bytes: number) => void;
  #creditBytes = 0;
  #resolveGrant: (() => void) | undefined;

  constructor(requestGrant: (bytes: number) => void) {
    this.#requestGrant = requestGrant;
  }

  take(bytes: number): MaybePromise<void> {
    this.#creditBytes -= bytes;
    if (this.#creditBytes >= 0 || this.cancelled) return undefined;
    const grantBytes = Math.max(MIN_GRANT_BYTES, -this.#creditBytes);
    this.#creditBytes += grantBytes;
    return new Promise<void>((resolve) => {
      this.#resolveGrant = resolve;
      this.#requestGrant(grantBytes);
    });
  }

  settle(cancelled: boolean): void {
    if (cancelled) this.cancelled = true;
    const resolveGrant = this.#resolveGrant;
    this.#resolveGrant = undefined;
    resolveGrant?.();
  }
}

const port = parentPort;
if (port === null) throw new KvError('INTERNAL', 'job_worker.ts must run as a worker thread');
const runner = new InlineRunner({ disk: new NodeDisk(), blocking: true });
const merges = new Map<number, MergeControlProxy>();

function send(message: FromWorker): void {
  port?.postMessage(message);
}

async function reportOutcome(id: number, work: Promise<TableInfo[]>): Promise<void> {
  try {
    send({ type: 'done', id, tables: await work });
  } catch (error) {
    send({ type: 'failed', id, error: serializeError(error) });
  } finally {
    merges.delete(id);
  }
}

port.on('message', (message: ToWorker) => {
  switch (message.type) {
    case 'flush':
      void reportOutcome(message.id, runner.flush(message.job));
      break;
    case 'merge': {
      const control = new MergeControlProxy((bytes) => send({ type: 'take', id: message.id, bytes }));
      merges.set(message.id, control);
      void reportOutcome(message.id, runner.merge(message.job, control));
      break;
    }
    case 'granted':
      merges.get(message.id)?.settle(false);
      break;
    case 'cancel':
      merges.get(message.id)?.settle(true);
      break;
    case 'prefault':
      touchPages(message.tail);
      break;
    case 'close':
      // Ends only this thread. Deno lacks `port.close`.
      process.exit(0);
  }
});

send({ type: 'ready' });
