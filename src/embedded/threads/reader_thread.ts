/**
 * One reader slot of an open store, as seen from the store's thread. It is used either by a store-managed
 * worker, started by the first `run`, or by the caller's own thread through `handle`.
 *
 * Invariants:
 * - Every `run` settles: with the function's result or error, or with an error if the thread exits.
 * - The next `run` replaces a worker that has exited, or whose reader a module has closed.
 */

import { Worker } from 'node:worker_threads';
import { KvError } from '../../foundation/errors.ts';
import { workerFile } from '../../foundation/process/worker_file.ts';
import { GET_MANY } from './get_many.ts';
import type { ReaderHandle } from './mailbox.ts';
import type { Reader } from './reader.ts';
import type { ReaderHub } from './reader_hub.ts';
import { deserializeKvError, type RunMessage, type RunReply, type WorkerStart } from './thread_messages.ts';

/** The default export of a module passed to `run`. */
export type ReaderFunction<Args = unknown, Result = unknown> = (
  reader: Reader,
  args: Args,
) => Result | Promise<Result>;

interface PendingRun {
  readonly isModule: boolean;
  readonly resolve: (result: unknown) => void;
  readonly reject: (error: unknown) => void;
}

/** Undefined in a bundled application, which uses the embedded worker code instead. */
const SCRIPT = workerFile(import.meta.url, 'reader_thread.js', './reader_worker.js');
let bundledCode: string | undefined;
/** The embedded code is CommonJS, but runs as a module if the program has `--input-type=module`. */
const OWN_REQUIRE = `'use strict'; var require = process.getBuiltinModule('node:module').createRequire(process.execPath);`;

/**
 * One of `store.readers`: a slot for a thread that reads the store, either its own worker or the caller's.
 */
export class ReaderThread {
  /** Index of this reader among the store's readers. */
  readonly index: number;
  readonly #hub: ReaderHub;
  readonly #runs = new Map<number, PendingRun>();
  #worker: Worker | undefined;
  /** Resolves when the worker has exited and its slot is free. */
  #exited: Promise<void> = Promise.resolve();
  #lastRunId = 0;
  #isReaderClosed = false;

  /** Instances are created by `open`. The type of `hub` is internal. */
  constructor(hub: ReaderHub, index: number) {
    this.#hub = hub;
    this.index = index;
  }

  /** Whether a store-managed worker is running. */
  get running(): boolean {
    return this.#worker !== undefined;
  }

  /** Whether a worker is running, and no module of the application keeps it busy. */
  get idle(): boolean {
    return (
      this.running && !this.#isReaderClosed && ![...this.#runs.values()].some(({ isModule }) => isModule)
    );
  }

  /**
   * Imports a module on the reader's thread, calls its default export with the reader and `args`, and
   * resolves with the result. Arguments and results are copied by structured clone. Calls may interleave at
   * `await` points.
   * @param moduleUrl An absolute URL, such as `new URL('./report.js', import.meta.url)`.
   * @throws KvError CLOSED; LOCKED if another thread holds this reader; UNAVAILABLE if the thread exits
   * during the call; INVALID_ARGUMENT if the URL is invalid or the default export is not a function.
   * @throws Any error that the module throws.
   */
  async run<Result = unknown>(moduleUrl: URL | string, args?: unknown): Promise<Result>;
  async run(moduleUrl: URL | string, args?: unknown): Promise<unknown> {
    const url = absoluteUrl(moduleUrl);
    if (this.#worker === undefined && SCRIPT === undefined)
      bundledCode ??= (await import('./reader_worker_code.js')).code;
    const worker = this.#worker ?? this.#start();
    const id = ++this.#lastRunId;
    return new Promise((resolve, reject) => {
      const message: RunMessage = { id, moduleUrl: url, args };
      worker.postMessage(message);
      this.#runs.set(id, { isModule: url !== GET_MANY, resolve, reject });
      worker.ref();
    });
  }

  /**
   * Returns a handle for the caller's own thread. Send it with `worker.postMessage({ handle },
   * [handle.port])` and call `attachReader(handle)` there. The slot is freed when the reader closes or that
   * thread exits.
   * @throws KvError CLOSED, or LOCKED if a thread already holds this reader.
   */
  handle(): ReaderHandle {
    return this.#hub.open(this.index);
  }

  /**
   * Frees the slot if the target thread exited before it received the handle.
   * REQUIRES: no thread holds the handle.
   */
  release(): void {
    if (this.#worker === undefined) this.#hub.release(this.index);
  }

  /** Terminates the worker immediately, if there is one. Its pending runs fail with UNAVAILABLE. */
  async terminate(): Promise<void> {
    const ended = this.#exited;
    await this.#worker?.terminate();
    await ended;
  }

  #start(): Worker {
    const handle = this.#hub.open(this.index);
    const start: WorkerStart = { handle };
    const options = { workerData: start, transferList: [handle.port], name: `kvorum reader ${this.index}` };
    // The worker inherits the application's flags, because it runs application modules. With --input-type,
    // Node accepts only source text, not a file.
    const prefix = hasInputType() ? OWN_REQUIRE : '';
    const text = SCRIPT === undefined ? prefix + bundledCode : `import(${JSON.stringify(SCRIPT.href)})`;
    const worker =
      SCRIPT === undefined || hasInputType()
        ? new Worker(text, { ...options, eval: true })
        : new Worker(SCRIPT, options);
    this.#worker = worker;
    this.#isReaderClosed = false;
    let failure: unknown;
    worker.on('message', (outcome: RunReply) => this.#settle(outcome));
    worker.on('error', (error) => {
      failure = error;
    });
    // Avoid events.once, which would reject on the worker's 'error' event.
    const exit = new Promise((resolve) => worker.on('exit', resolve));
    this.#exited = exit.then(() => {
      this.#worker = undefined;
      this.#hub.release(this.index);
      this.#failRuns(failure);
    });
    return worker;
  }

  #settle(outcome: RunReply): void {
    const run = this.#runs.get(outcome.id);
    if (run === undefined) return;
    this.#runs.delete(outcome.id);
    this.#isReaderClosed = outcome.isReaderClosed;
    const settle = (): void => {
      if ('result' in outcome) run.resolve(outcome.result);
      else if ('kvError' in outcome) run.reject(deserializeKvError(outcome.kvError));
      else run.reject(outcome.fields ? Object.assign(outcome.error as Error, outcome.fields) : outcome.error);
    };
    if (this.#runs.size > 0) settle();
    else if (outcome.isReaderClosed) this.terminate().then(settle, run.reject);
    else {
      // An idle worker must not keep the process alive.
      this.#worker?.unref();
      settle();
    }
  }

  #failRuns(cause: unknown): void {
    const error = this.#hub.closed
      ? new KvError('CLOSED', 'the store was closed')
      : new KvError('UNAVAILABLE', 'the reader thread has exited', { cause });
    for (const run of this.#runs.values()) run.reject(error);
    this.#runs.clear();
  }
}

function hasInputType(): boolean {
  return [...process.execArgv, process.env['NODE_OPTIONS'] ?? ''].some((flag) =>
    flag.includes('--input-type'),
  );
}

function absoluteUrl(moduleUrl: URL | string): string {
  try {
    return new URL(moduleUrl).href;
  } catch (cause) {
    throw new KvError('INVALID_ARGUMENT', `${String(moduleUrl)} is not an absolute module URL`, {
      cause,
    });
  }
}
