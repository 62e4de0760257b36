/**
 * Opens a store whose single node serves only this process.
 *
 * Invariant: fails with LOCKED if any process, including this one, already has the directory open.
 */

import { internalsOf } from '../client/internals.ts';
import { KvError } from '../foundation/errors.ts';
import { keepProcessAlive } from '../foundation/process/close_on_exit.ts';
import { realPorts } from '../foundation/real_ports.ts';
import { NodeDisk } from '../storage/disk/node_disk.ts';
import { EmbeddedChannel } from './embedded_channel.ts';
import { atExit, backupOf, startEmbeddedNode } from './embedded_node.ts';
import type { AnyStore, OpenSettings } from './open_options.ts';
import { storeView } from './store_view.ts';
import { publisherFor } from './threads/store_readers.ts';

export async function openAlone(settings: OpenSettings): Promise<AnyStore> {
  const { options, path, config, logger } = settings;
  const publisher = publisherFor(options.readers);
  // Most stores have a real disk, and need not load the disk and the clock of a store in memory.
  const disk = options.memory
    ? new (await import('../storage/disk/memory_disk.ts')).MemoryDisk()
    : new NodeDisk();
  const backup = await backupOf(settings);
  const time = options.memory ? new (await import('./test_time.ts')).TestTime(realPorts().clock) : undefined;
  const own = { path, disk, config, givenNodeSettings: options.config?.node, logger };
  const node = await startEmbeddedNode({ ...own, publisher, clock: time?.clock }).catch(
    async (error: unknown) => {
      await backup?.stop();
      return addRemedy(error);
    },
  );
  backup?.start(node);
  const stop = async (): Promise<void> => {
    await backup?.stop();
    await node.stop(!options.memory);
  };
  const channel = new EmbeddedChannel(node.service, stop, realPorts().timers);
  const store = storeView(settings, {
    channel,
    isBusy: () => node.pending || node.expiryBacklog !== undefined,
    ...(disk instanceof NodeDisk && atExit(() => ({ node, disk }), backup)),
    forReaders: publisher && { publisher, service: node.service },
    clock: time?.clock,
  });
  internalsOf(store).core.isInMemory = time !== undefined;
  if (time !== undefined)
    store.advanceTime = async (ms) => {
      internalsOf(store).core.checkOpen();
      await keepProcessAlive(() => time.advance(ms, node));
    };
  return store;
}

function addRemedy(error: unknown): never {
  if (!(error instanceof KvError)) throw error;
  if (error.details['diskError'] === 'PERMISSION')
    throw new KvError(error.code, `${error.message}; to only read a store, pass \`readOnly: true\``, error);
  if (error.code !== 'LOCKED') throw error;
  const reloaded = error.details['heldByThisProcess']
    ? ', or keep the store on `globalThis` if its module is loaded more than once'
    : '';
  const reader = error.message.includes('`readOnly`')
    ? '; a reader must drop `readOnly` for that, or close first'
    : '';
  const message = `${error.message}: pass \`shared: true\` to every open of this directory${reloaded}${reader}`;
  throw new KvError('LOCKED', message, { cause: error.cause, details: error.details });
}
