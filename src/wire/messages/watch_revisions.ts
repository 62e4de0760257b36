/** Finds the revisions in a batch of watch events, and reports one that is too large. */
import { KvError } from '../../foundation/errors.ts';
import type { KvEvent } from '../../kv/model/command.ts';
import type { WatchBatch } from './messages.ts';

/** Splits a batch into one batch per revision. A batch without events is returned unchanged. */
export function splitByRevision(batch: WatchBatch): readonly WatchBatch[] {
  const revisions: { readonly revision: number; readonly events: KvEvent[] }[] = [];
  for (const event of batch.events) {
    const revision = event.record.modRevision;
    const last = revisions.at(-1);
    if (last?.revision === revision) last.events.push(event);
    else revisions.push({ revision, events: [event] });
  }
  return revisions.length === 0 ? [batch] : revisions;
}

/** Ends a watch. Not retryable, because every node would refuse the same revision. */
export function previousTooLarge(revision: number): KvError {
  const message =
    `the previous values of revision ${revision} exceed node.maxRangeBytes: ` +
    `watch that revision without previous values, or start at revision ${revision + 1}`;
  return new KvError('REQUEST_TOO_LARGE', message, { details: { revision } });
}
