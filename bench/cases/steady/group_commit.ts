/** Group commit for an engine whose binding syncs each call on its own. */
import { setImmediate as nextTurn } from 'node:timers/promises';

/**
 * Returns a function that adds an item to the next group, and resolves once that group is written. One group
 * is written at a time. It is closed a turn of the event loop after the last write, so that the callers whom
 * that write has answered can join it.
 */
export function groupCommit<Item>(
  write: (items: Item[]) => Promise<unknown>,
): (item: Item) => Promise<unknown> {
  let waiting: Item[] = [];
  let written: Promise<unknown> = Promise.resolve();
  const writeAfter = async (previous: Promise<unknown>): Promise<unknown> => {
    await Promise.allSettled([previous]);
    await nextTurn();
    const group = waiting;
    waiting = [];
    return write(group);
  };
  return (item) => {
    if (waiting.push(item) === 1) written = writeAfter(written);
    return written;
  };
}
