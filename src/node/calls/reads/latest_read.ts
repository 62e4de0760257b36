/**
 * Reads the engine at the newest revision for the node's own services, such as leases and queues.
 *
 * A read that waits for the disk fails with COMPACTED if a compaction or a snapshot install removes its
 * revision meanwhile. These callers want only the newest state, so `readLatest(node, (revision) =>
 * engine.get(key, revision))` retries for them.
 */
import { hasCode } from '../../../foundation/errors.ts';
import type { MaybePromise } from '../../../foundation/record.ts';

interface ReadingNode {
  readonly stateMachine: { readonly revision: number };
  readonly pendingInstall: () => Promise<void> | undefined;
  readonly checkOpen: () => void;
}

/** Calls `read` with the newest revision, and again with a newer one whenever it fails with COMPACTED. */
export function readLatest<T>(
  node: ReadingNode,
  read: (revision: number) => MaybePromise<T>,
): MaybePromise<T> {
  const restart = async (error: unknown): Promise<T> => {
    if (!hasCode(error, 'COMPACTED')) throw error;
    await node.pendingInstall();
    node.checkOpen();
    return readLatest(node, read);
  };
  try {
    const result = read(node.stateMachine.revision);
    return result instanceof Promise ? result.catch(restart) : result;
  } catch (error) {
    if (!hasCode(error, 'COMPACTED')) throw error;
    return restart(error);
  }
}
