/**
 * Entry point of a reader's worker thread. For each message from the store's thread, it imports the given
 * module and calls it with the reader.
 */

import { parentPort, workerData } from 'node:worker_threads';
import { KvError } from '../../foundation/errors.ts';
import { realPorts } from '../../foundation/real_ports.ts';
import { GET_MANY, getPacked } from './get_many.ts';
import { Reader } from './reader.ts';
import {
  fieldsOf,
  type RunMessage,
  type RunOutcome,
  serializeKvError,
  type WorkerStart,
} from './thread_messages.ts';

let isReaderClosed = false;
const start: WorkerStart = workerData;
const reader = new Reader(start.handle, realPorts(), () => {
  isReaderClosed = true;
});

parentPort?.on('message', (message: RunMessage) => {
  runModule(message).then((outcome) => {
    try {
      parentPort?.postMessage({ ...outcome, isReaderClosed });
    } catch (error) {
      // The result or error cannot be structured-cloned.
      parentPort?.postMessage({ id: message.id, error: new TypeError(String(error)), isReaderClosed });
    }
  });
});

async function runModule({ id, moduleUrl, args }: RunMessage): Promise<RunOutcome> {
  try {
    const module: { default?: unknown } =
      moduleUrl === GET_MANY ? { default: getPacked } : await import(/* webpackIgnore: true */ moduleUrl);
    if (typeof module.default !== 'function') {
      throw new KvError('INVALID_ARGUMENT', `the default export of ${moduleUrl} must be a function`);
    }
    return { id, result: await module.default(reader, args) };
  } catch (error) {
    return error instanceof KvError
      ? { id, kvError: serializeKvError(error) }
      : { id, error, fields: fieldsOf(error) };
  }
}
