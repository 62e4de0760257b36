/**
 * The minimum-cost baseline for the threaded cases. A worker reads by copying values from shared memory. It
 * buffers a window of puts in shared memory, which the main thread appends to the log with one write.
 */
import { once } from 'node:events';
import { MessageChannel, MessagePort } from 'node:worker_threads';
import { z } from 'zod';
import { KEY_BYTES } from '../../cases/engine/data.ts';
import type { ThreadedPeer } from '../../cases/engine/threads/threaded_peer.ts';
import { WRITE_WINDOW_SIZE } from '../../cases/engine/threads/write_window.ts';
import { sharedValues, valueReader } from './bare_values.ts';
import { BareWriter, ENTRY_BYTES } from './bare_writer.ts';

const handleSchema = z.object({
  values: z.instanceof(SharedArrayBuffer),
  window: z.instanceof(Uint8Array),
  port: z.instanceof(MessagePort),
});

/** Parses the number from a key such as `key-000000000042`. */
function idOf(key: Uint8Array): number {
  let id = 0;
  for (let at = 'key-'.length; at < KEY_BYTES; at++) id = id * 10 + (key[at]! & 0xf);
  return id;
}

export const bareThreads: ThreadedPeer = {
  async openOwner(directory, data) {
    const writer = await BareWriter.open(directory);
    const values = sharedValues(data);
    return {
      note: `copies without a search; one log write for ${WRITE_WINDOW_SIZE} puts`,
      // Nothing to load: `values` is already filled.
      put: () => undefined,
      async handle() {
        const window = new Uint8Array(new SharedArrayBuffer(WRITE_WINDOW_SIZE * ENTRY_BYTES));
        const { port1, port2: port } = new MessageChannel();
        port1.on('message', async (sizeBytes: number) => {
          await writer.append(window.subarray(0, sizeBytes));
          port1.postMessage('written');
        });
        return { message: { values, window, port }, transfer: [port] };
      },
      close: () => writer.close(),
    };
  },
  async openInWorker(message) {
    const { values, window, port } = handleSchema.parse(message);
    const copyValue = valueReader(values);
    let usedBytes = 0;
    const drain = async (): Promise<void> => {
      port.postMessage(usedBytes);
      usedBytes = 0;
      await once(port, 'message');
    };
    return {
      get: (key) => copyValue(idOf(key)),
      put(key, value) {
        window.set(key, usedBytes);
        window.set(value, usedBytes + KEY_BYTES);
        usedBytes += ENTRY_BYTES;
        return usedBytes === window.length ? drain() : undefined;
      },
      drain,
      close: () => port.close(),
    };
  },
};
