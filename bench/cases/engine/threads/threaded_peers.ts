/** The peers that several threads can use. Each loads on demand. */
import type { PeerName } from '../../../peers/engines/peer.ts';
import type { ThreadedPeer } from './threaded_peer.ts';

export const THREADED_PEERS: Readonly<Partial<Record<PeerName, () => Promise<ThreadedPeer>>>> = {
  kvorum: async () => (await import('./kvorum.ts')).kvorumThreads,
  lmdb: async () => (await import('./lmdb.ts')).lmdbThreads,
  'classic-level': async () => (await import('./classic_level.ts')).classicLevelThreads,
  floor: async () => (await import('../../../peers/floors/bare_threads.ts')).bareThreads,
};
