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
import { KvError } from '../../../errors.ts';
import type { MaybePromise } from '../../../record.ts';
import { NodeDisk } from '../../disk/node_disk.ts';
import type { TableInfo } from '../format/format.ts';
import { type FromWorker, plainError, type ToWorker } from './job_messages.ts';
import { InlineRunner, type MergeControl } from './job_runner.ts';

/** Minimum size of a byte grant. One message per step would cost more than the step itself. */
const PORTION_BYTES = 1024 * 1024;

/** Worker-side proxy for the parent thread's `MergeControl`. */
class RemoteControl implements MergeControl {
  cancelled = false;
  readonly #ask: (bytes: number) => void;
  #allowed = 0;
  #answered: (() => void) | undefined;

  constructor(ask: (bytes: number) => void) {
    this.#ask = ask;
  }

  take(bytes: number): MaybePromise<void> {
    this.#allowed -= bytes;
    if (this.#allowed >= 0 || this.cancelled) return undefined;
    const portion = Math.max(PORTION_BYTES, -this.#allowed);
    this.#allowed += portion;
    return new Promise<void>((resolve) => {
      this.#answered = resolve;
      this.#ask(portion);
    });
  }

  answer(cancelled: boolean): void {
    if (cancelled) this.cancelled = true;
    const answered = this.#answered;
    this.#answered = undefined;
    answered?.();
  }
}

const port = parentPort;
if (port === null) throw new KvError('INTERNAL', 'job_worker.ts runs as a worker thread only');
const runner = new InlineRunner({ disk: new NodeDisk(), blocking: true });
const merges = new Map<number, RemoteControl>();

function tell(message: FromWorker): void {
  port?.postMessage(message);
}

async function answer(id: number, work: Promise<TableInfo[]>): Promise<void> {
  try {
    tell({ type: 'done', id, tables: await work });
  } catch (error) {
    tell({ type: 'failed', id, error: plainError(error) });
  } finally {
    merges.delete(id);
  }
}

port.on('message', (message: ToWorker) => {
  switch (message.type) {
    case 'flush':
      void answer(message.id, runner.flush(message.job));
      break;
    case 'merge': {
      const control = new RemoteControl((bytes) => tell({ type: 'take', id: message.id, bytes }));
      merges.set(message.id, control);
      void answer(message.id, runner.merge(message.job, control));
      break;
    }
    case 'granted':
      merges.get(message.id)?.answer(false);
      break;
    case 'cancel':
      merges.get(message.id)?.answer(true);
      break;
    case 'close':
      port.close();
      break;
  }
});

tell({ type: 'ready' });
