/** Finds the revisions in a batch of watch events. */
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
