/** Reads the engine at the node's newest revision, on behalf of the node's own services. */
import { hasCode } from '../../../foundation/errors.ts';
import type { MaybePromise } from '../../../foundation/record.ts';

interface ReadingNode {
  readonly stateMachine: { readonly revision: number };
  readonly pendingInstall: () => Promise<void> | undefined;
  readonly checkOpen: () => void;
}

/** Starts again at a newer revision if a compaction or a snapshot overtakes the read. */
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
