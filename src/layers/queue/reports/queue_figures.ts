/**
 * What lists show of a queue: REST's, the command line's and the metrics.
 *
 * Invariant: a failure that the keys, the quota or the rights of one queue cause is that queue's alone.
 */
import type { Store } from '../../../client/types/store_types.ts';
import { type ErrorCode, hasCode, KvError } from '../../../foundation/errors.ts';
import { partsOfText } from '../../../layer_rules/queue/job_keys.ts';
import { DEFAULT_RULES } from '../../../layer_rules/queue/job_notes.ts';
import { queue } from '../../queue.ts';
import { QueueContext } from '../context.ts';
import { countOverdueSchedules } from '../next_jobs.ts';

export const OWN_FAILURES: readonly ErrorCode[] = [
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'PERMISSION_DENIED',
  'RATE_LIMITED',
  'REQUEST_TOO_LARGE',
  'UNSUPPORTED',
];
const SETTINGS = ['paused', 'rules'];

export type QueueFigures = Awaited<ReturnType<typeof figuresOf>>;
export interface UnreadableQueue {
  readonly name: string;
  readonly code: ErrorCode;
  readonly problem: string;
}

export async function figuresOf(store: Store, name: string) {
  const jobs = queue(store, name);
  return {
    name,
    ...(await jobs.length()),
    lagMs: await jobs.lagMs(),
    paused: await jobs.isPaused(),
    overdueSchedules: await countOverdueSchedules(new QueueContext(store, name, DEFAULT_RULES)),
  };
}

/**
 * Whether a queue is known to hold nothing but its settings. Queues are not registered, so that is the only
 * sign of a misspelt name.
 */
export async function isKnownEmpty(store: Store, name: string): Promise<boolean> {
  const { view } = new QueueContext(store, name, DEFAULT_RULES);
  try {
    const { entries } = await view.range({ limit: SETTINGS.length + 1, keysOnly: true });
    return entries.every(({ key }) => SETTINGS.includes(partsOfText(key)[0]!));
  } catch (error) {
    // The answer is only a hint, and must not fail the call that has just succeeded.
    if (error instanceof KvError) return false;
    throw error;
  }
}

/** @throws KvError for a failure that the other queues would have too */
export const figuresOrProblemOf = (store: Store, name: string): Promise<QueueFigures | UnreadableQueue> =>
  figuresOf(store, name).catch((error: unknown) => {
    if (!hasCode(error, ...OWN_FAILURES)) throw error;
    return { name, code: error.code, problem: error.message };
  });
