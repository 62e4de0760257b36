/**
 * Multi-threaded adapter for Kvorum. Reader threads read shared memory directly and forward writes to the
 * thread that opened the store.
 */

import { attachReader } from 'kvorum/readers';
import { z } from 'zod';
import type { ReaderHandle } from '../../../../src/embedded/threads/mailbox.ts';
import { MAX_THREADS, type ThreadedPeer } from './threaded_peer.ts';
import { WRITE_WINDOW_SIZE, WriteWindow } from './write_window.ts';

const handleSchema = z.custom<ReaderHandle>(
  (value) => typeof value === 'object' && value !== null && 'port' in value && 'shared' in value,
);

export const kvorumThreads: ThreadedPeer = {
  async openOwner(directory, data) {
    // Import lazily, so that workers load only `kvorum/readers`.
    const { open } = await import('kvorum');
    const { kvorumConfig } = await import('../../../peers/engines/kvorum.ts');
    const store = await open({ path: directory, config: kvorumConfig('os'), readers: MAX_THREADS });
    return {
      note: `reader threads: get; put, at most ${WRITE_WINDOW_SIZE} a thread not acknowledged; durability os`,
      put: (n) => store.put(data.keys.at(n), data.valueOf(n)),
      async handle(index) {
        const handle = store.readers[index]!.handle();
        return { message: handle, transfer: [handle.port] };
      },
      close: () => store.close(),
    };
  },
  async openInWorker(message) {
    const reader = attachReader(handleSchema.parse(message));
    const window = new WriteWindow(WRITE_WINDOW_SIZE);
    return {
      get: (key) => reader.get(key),
      put: (key, value) => window.add(reader.put(key, value)),
      drain: () => window.drain(),
      close: () => reader.close(),
    };
  },
};
