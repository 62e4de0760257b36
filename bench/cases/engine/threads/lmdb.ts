/**
 * Multi-threaded adapter for LMDB. Every thread opens the same files, and LMDB's lock serializes the writers.
 */
import { z } from 'zod';
import { openLmdbDatabase } from '../../../peers/engines/lmdb.ts';
import type { ThreadedPeer } from './threaded_peer.ts';
import { WRITE_WINDOW_SIZE, WriteWindow } from './write_window.ts';

export const lmdbThreads: ThreadedPeer = {
  async openOwner(directory, data) {
    const database = openLmdbDatabase(directory, 'os');
    return {
      note: `getBinary; put, at most ${WRITE_WINDOW_SIZE} a thread not acknowledged, noSync`,
      put: (n) => database.putSync(data.keys.at(n), data.valueOf(n)),
      handle: async () => ({ message: directory }),
      close: () => database.close(),
    };
  },
  async openInWorker(message) {
    const database = openLmdbDatabase(z.string().parse(message), 'os');
    const window = new WriteWindow(WRITE_WINDOW_SIZE);
    return {
      get: (key) => database.getBinary(key),
      put: (key, value) => window.add(database.put(key, value)),
      drain: () => window.drain(),
      close: () => database.close(),
    };
  },
};
