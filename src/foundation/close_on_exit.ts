/**
 * Closes stores that a program left open, when it has nothing else to do.
 *
 * Invariants: an idle store does not keep the process alive (`unrefPorts`); a pending call or watch does.
 */

import { messageOf } from './errors.ts';
import { MAX_TIMER_MS } from './ports.ts';
import { emitWarning } from './warnings.ts';

export interface OpenStore {
  /** Returns true while a call or a watch is pending. */
  isBusy(): boolean;
  close(): Promise<void>;
}

const POLL_MS = 20;

const stores = new Set<OpenStore>();
/** A process may load several copies of this module. A busy store of any copy keeps all stores open. */
const ALL_STORES = Symbol.for('kvorum.openStores');
const allStores: Set<OpenStore> = Reflect.get(process, ALL_STORES) ?? new Set();
Reflect.set(process, ALL_STORES, allStores);
let polling = false;

/** Returns the function to call when the program closes the store itself. */
export function closeOnExit(store: OpenStore): () => void {
  // One listener for all stores: Node warns of a leak after ten.
  if (stores.size === 0) process.on('beforeExit', onEmptyEventLoop);
  stores.add(store);
  allStores.add(store);
  return () => {
    stores.delete(store);
    allStores.delete(store);
    if (stores.size === 0) process.off('beforeExit', onEmptyEventLoop);
  };
}

/** Runs `work` and keeps the process alive until it settles. */
export async function keepProcessAlive<T>(work: () => Promise<T>): Promise<T> {
  const timer = setInterval(() => undefined, MAX_TIMER_MS);
  try {
    return await work();
  } finally {
    clearInterval(timer);
  }
}

function onEmptyEventLoop(): void {
  if (polling) return;
  if (isAnyBusy()) {
    polling = true;
    const timer = setInterval(() => {
      if (isAnyBusy()) return;
      // The program may continue now. If it does not, Node emits beforeExit again.
      polling = false;
      clearInterval(timer);
    }, POLL_MS);
    return;
  }
  for (const store of stores)
    store.close().catch((error: unknown) => {
      emitWarning(`closing a store at exit failed: ${messageOf(error)}`);
    });
}

const isAnyBusy = (): boolean => [...allStores].some((store) => store.isBusy());
