/**
 * Looks after stores that a program has left open, when it has nothing else to do.
 *
 * They stay open, because a program can go on after `beforeExit`, as AWS Lambda does.
 *
 * Invariants: an idle store does not keep the process alive (`unrefPorts`); a pending call or watch does.
 */

import { messageOf } from '../errors.ts';
import { MAX_TIMER_MS } from '../ports.ts';
import { emitWarning } from './warnings.ts';

export interface OpenStore {
  /** Returns true while work of the store's own is pending, which ends by itself. */
  readonly isBusy?: (() => boolean) | undefined;
  /**
   * Does what `close` would do for the data, and stays open.
   * REQUIRES: it does nothing unless the store was used since the last call, or the process would never end.
   */
  settle(): Promise<void> | undefined;
  /** Runs at the end of the process or thread, if `settle` has been called. */
  leave?(): void;
}

const POLL_MS = 20;
/**
 * Unreferenced timers fire while the stores settle, and their writes would call for round after round. So
 * there are at most this many, unless the program goes on.
 */
const MAX_ROUNDS = 2;

const stores = new Set<OpenStore>();
/** A process may load several copies of this module. A busy store of any copy keeps all stores open. */
const ALL_STORES = Symbol.for('kvorum.openStores');
const allStores: Set<OpenStore> = Reflect.get(process, ALL_STORES) ?? new Set();
Reflect.set(process, ALL_STORES, allStores);
let polling = false;
let hasSettled = false;
/** The rounds of settling since the program has last gone on after `beforeExit`. */
let rounds = 0;

/** Returns the function to call when the program closes the store itself. */
export function settleOnExit(store: OpenStore): () => void {
  // One listener for all stores: Node warns of a leak after ten.
  if (stores.size === 0) process.prependListener('beforeExit', onEmptyEventLoop).on('exit', onExit);
  stores.add(store);
  allStores.add(store);
  return () => {
    stores.delete(store);
    allStores.delete(store);
    if (stores.size === 0) process.off('beforeExit', onEmptyEventLoop).off('exit', onExit);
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

/** Counts what keeps the process alive. Some runtimes cannot tell. */
const activeResources = (): number => process.getActiveResourcesInfo?.().length ?? 0;

/** Runs before the program's own listeners, to see whether they start new work. */
function onEmptyEventLoop(): void {
  const before = activeResources();
  void Promise.resolve()
    // A step of its own, so that every copy of this module has counted before any of them settles.
    .then(() => activeResources() > before)
    .then(settleAll);
}

function settleAll(goesOn: boolean): void {
  hasSettled = false;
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
  const work = rounds < MAX_ROUNDS ? [...stores].flatMap((store) => store.settle() ?? []) : [];
  hasSettled = work.length === 0;
  // If another `beforeExit` follows a round without work, the program itself has gone on.
  rounds = hasSettled || goesOn ? 0 : rounds + 1;
  for (const one of work)
    keepProcessAlive(() => one).catch((error: unknown) => {
      emitWarning(`syncing a store at exit failed: ${messageOf(error)}`);
    });
}

function onExit(): void {
  if (hasSettled) for (const store of stores) store.leave?.();
}

const isAnyBusy = (): boolean => [...allStores].some((store) => store.isBusy?.());
