/**
 * The child process that measures one peer in one section (protocol.ts). A fresh process keeps peers and
 * sections from affecting each other's heap and memory.
 *
 *     node build/bench/cases/engine/child.js TASK        needs an IPC channel to the parent; TASK is JSON
 */

import type { OpenPeer, PeerName } from '../../peers/engines/peer.ts';
import { LargeSection } from './large.ts';
import { type SectionName, type Task, taskSchema } from './protocol.ts';
import type { Section } from './section.ts';
import { serveSection } from './serve_section.ts';
import { FsyncSection, SmallSection } from './small.ts';
import { ThreadsSection } from './threads.ts';

/** Peers are imported lazily, because one peer's native code could disturb or crash another's process. */
const PEER_LOADERS: Readonly<Record<PeerName, () => Promise<OpenPeer>>> = {
  kvorum: async () =>
    (await import('../../peers/engines/kvorum.ts')).openKvorum.bind(undefined, task.library),
  lmdb: async () => (await import('../../peers/engines/lmdb.ts')).openLmdb,
  'classic-level': async () => (await import('../../peers/engines/classic_level.ts')).openClassicLevel,
  'level-rocksdb': async () => (await import('../../peers/engines/level_rocksdb.ts')).openLevelRocksDb,
  'js-map': async () => (await import('../../peers/engines/js_map.ts')).openJsMap,
  floor: async () => (await import('../../peers/floors/bare_store.ts')).openBareStore,
};

const SECTIONS: Readonly<Record<SectionName, (open: OpenPeer, task: Task) => Section>> = {
  small: (open, task) => new SmallSection(open, task),
  fsync: (open, task) => new FsyncSection(open, task),
  large: (open, task) => new LargeSection(open, task),
  threads: (_open, task) => new ThreadsSection(task),
};

const task = taskSchema.parse(JSON.parse(process.argv[2] ?? ''));
await serveSection(async () => SECTIONS[task.section](await PEER_LOADERS[task.peer](), task));
