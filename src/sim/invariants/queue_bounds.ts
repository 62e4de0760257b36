/** Checks that every queue stays within the byte limit that the configuration implies. */
import type { NodeId } from '../../raft/types.ts';
import type { Report } from './violation.ts';

export interface Queue {
  /** The queue's name as used in the documentation, such as 'uncommitted log' or 'pending writes'. */
  readonly name: string;
  readonly bytes: number;
  readonly maxBytes: number;
}

export function checkQueues(id: NodeId, queues: readonly Queue[], report: Report): void {
  for (const { name, bytes, maxBytes } of queues) {
    if (bytes >= 0 && bytes <= maxBytes) continue;
    report(
      'bounded queues',
      id,
      `${name} of node ${id}: ${bytes} bytes are queued, ${maxBytes} are allowed`,
      { name, bytes, maxBytes },
    );
  }
}
