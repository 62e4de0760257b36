/**
 * The child process that measures one peer in one section (protocol.ts). A fresh process keeps peers and
 * sections from affecting each other's heap and memory.
 *
 *     node build/bench/engine/child.js TASK        needs an IPC channel to the parent; TASK is JSON
 */

import { LargeSection } from './large.ts';
import type { OpenPeer, PeerName } from './peer.ts';
import {
  type ChildResponse,
  REPORT_STEP,
  requestSchema,
  type SectionName,
  type Task,
  taskSchema,
} from './protocol.ts';
import type { Section } from './section.ts';
import { FsyncSection, SmallSection } from './small.ts';
import { ThreadsSection } from './threads.ts';

/** Peers are imported lazily, because one peer's native code could disturb or crash another's process. */
const PEER_LOADERS: Readonly<Record<PeerName, () => Promise<OpenPeer>>> = {
  kvorum: async () => (await import('./peers/kvorum.ts')).openKvorum,
  lmdb: async () => (await import('./peers/lmdb.ts')).openLmdb,
  'classic-level': async () => (await import('./peers/classic_level.ts')).openClassicLevel,
  'level-rocksdb': async () => (await import('./peers/level_rocksdb.ts')).openLevelRocksDb,
  'js-map': async () => (await import('./peers/js_map.ts')).openJsMap,
  floor: async () => (await import('../floors/bare_store.ts')).openBareStore,
};

const SECTIONS: Readonly<Record<SectionName, (open: OpenPeer, task: Task) => Section>> = {
  small: (open, task) => new SmallSection(open, task),
  fsync: (open, task) => new FsyncSection(open, task),
  large: (open, task) => new LargeSection(open, task),
  threads: (_open, task) => new ThreadsSection(task),
};

function sendToParent(message: ChildResponse): void {
  process.send?.(message);
}

function reportFailure(error: unknown): void {
  sendToParent({ failed: error instanceof Error ? (error.stack ?? error.message) : String(error) });
}

const task = taskSchema.parse(JSON.parse(process.argv[2] ?? ''));
process.on('disconnect', () => process.exit());
try {
  const section = SECTIONS[task.section](await PEER_LOADERS[task.peer](), task);
  process.on('message', (message) => {
    const { step } = requestSchema.parse(message);
    const work = async (): Promise<void> => {
      if (step !== REPORT_STEP) {
        await section.step(step);
        sendToParent({ done: step });
        return;
      }
      await section.close();
      sendToParent({ results: [...section.results()] });
    };
    work().catch(reportFailure);
  });
  sendToParent({ plan: [...section.plan] });
} catch (error) {
  reportFailure(error);
}
