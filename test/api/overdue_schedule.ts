/** Makes a schedule overdue without a wait. */

import type { Store } from '../../src/client/types/store_types.ts';
import { tryParseJson } from '../../src/foundation/encoding/stored_json.ts';
import { DEFAULT_RULES } from '../../src/layer_rules/queue/job_notes.ts';
import { scheduleOf } from '../../src/layer_rules/queue/schedule_rule.ts';
import { QueueContext } from '../../src/layers/queue/context.ts';

/** Moves the next run of a schedule into the past, as if no worker had asked for a job since then. */
export async function makeOverdue(store: Store, queue: string, name: string, byMs: number): Promise<void> {
  const context = new QueueContext(store, queue, DEFAULT_RULES);
  const old = scheduleOf(tryParseJson((await store.get(['queue', queue, 'schedule', name]))!))!;
  await context.commit(context.moves.schedule(name, old, { ...old, nextRunMs: context.time.nowMs() - byMs }));
}
