/** Counts the schedules of a queue whose next run is due, at a cost that idle schedules do not raise. */
import type { Store } from '../client/types/store_types.ts';
import { QueueLink } from '../layers/queue/link.ts';
import { dueRuns } from '../layers/queue/next_jobs.ts';
import { boundsOf, KEYS } from '../layers/queue/reads.ts';
import { timeText } from '../wire/queue/job_keys.ts';
import { DEFAULT_RULES } from '../wire/queue/job_notes.ts';

/** An earlier release leaves stale `due` keys. This many of each clock are checked, and the rest trusted. */
const MAX_CHECKED_KEYS = 16;

export async function countOverdueSchedules(store: Store, queue: string): Promise<number> {
  const { view, time } = new QueueLink(store, queue, DEFAULT_RULES);
  const now = await time.sync();
  const counts = await Promise.all(
    (['storeMs', 'wallMs'] as const).map((clock) =>
      view.count(
        boundsOf({ start: KEYS.due(clock).start, end: KEYS.due(clock, timeText(now[clock] + 1)).start }),
      ),
    ),
  );
  const checked = await view.transaction((tx) => dueRuns(tx, now, MAX_CHECKED_KEYS));
  return counts.reduce((sum, count) => sum + Math.max(0, count - MAX_CHECKED_KEYS), checked.length);
}
