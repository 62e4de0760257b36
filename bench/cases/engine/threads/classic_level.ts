/** Multi-threaded adapter for LevelDB. Its binding shares one open database within a process. */
import { z } from 'zod';
import { openClassicLevelDatabase } from '../../../peers/engines/classic_level.ts';
import type { ThreadedPeer } from './threaded_peer.ts';
import { WRITE_WINDOW_SIZE, WriteWindow } from './write_window.ts';

export const classicLevelThreads: ThreadedPeer = {
  async openOwner(directory, data) {
    const database = await openClassicLevelDatabase(directory, true);
    return {
      note: `getSync; put, at most ${WRITE_WINDOW_SIZE} a thread not acknowledged`,
      put: (n) => database.put(data.keys.at(n), data.valueOf(n)),
      handle: async () => ({ message: directory }),
      close: () => database.close(),
    };
  },
  async openInWorker(message) {
    const database = await openClassicLevelDatabase(z.string().parse(message), true);
    const window = new WriteWindow(WRITE_WINDOW_SIZE);
    return {
      get: (key) => database.getSync(key),
      put: (key, value) => window.add(database.put(key, value)),
      drain: () => window.drain(),
      close: () => database.close(),
    };
  },
};
