/**
 * What REST, the command line and the metrics show of a log, and how the first two change its retention.
 *
 * Invariant: a failure that the keys, the quota or the rights of one log cause is that log's alone.
 */
import type { Store } from '../client/types/store_types.ts';
import { type ErrorCode, hasCode, invalidArgument, KvError } from '../foundation/errors.ts';
import type { LogStats } from '../layers/log/admin.ts';
import { type OpenedLog, openLog } from '../layers/log/open_log.ts';
import type { LogOptions, LogReadOptions } from '../layers/log/types.ts';
import { OWN_FAILURES } from '../layers/queue/reports/queue_figures.ts';

/** As JSON has it: a missing field sets no limit. */
export interface Retention {
  readonly keepMs?: number | undefined;
  readonly maxEntries?: number | undefined;
}
export interface LogFigures extends Omit<LogStats, 'retention'> {
  readonly name: string;
  readonly retention: Retention | undefined;
}
export interface UnreadableLog {
  readonly name: string;
  readonly code: ErrorCode;
  readonly problem: string;
}

const finite = (limit: number | undefined): number | undefined =>
  Number.isFinite(limit) ? limit : undefined;

export const shownRetention = ({ keepMs, maxEntries }: Retention): Retention => ({
  keepMs: finite(keepMs),
  maxEntries: finite(maxEntries),
});

export const noLog = (name: string): KvError =>
  new KvError('NOT_FOUND', `there is no log ${JSON.stringify(name)}`);

const hasKeys = async (store: Store, ...parts: string[]): Promise<boolean> =>
  (await store.range(['log', ...parts], { limit: 1, keysOnly: true })).entries.length > 0;

/** Parses no value, so it also finds a damaged log. */
export const hasLog = (store: Store, name: string): Promise<boolean> => hasKeys(store, name);

/** Returns undefined if the log does not exist. */
export async function logFiguresOf(store: Store, name: string): Promise<LogFigures | undefined> {
  const stats = await openLog(store, name).stats();
  return stats && { name, ...stats, retention: stats.retention && shownRetention(stats.retention) };
}

/** Returns undefined for a log without consumers, which then costs one read. */
export const figuresIfConsumed = async (store: Store, name: string): Promise<LogFigures | undefined> =>
  (await hasKeys(store, name, 'consumer')) ? logFiguresOf(store, name) : undefined;

/** @throws KvError for a failure that the other logs would have too */
export const logFiguresOrProblemOf = (
  store: Store,
  name: string,
  read = logFiguresOf,
): Promise<LogFigures | UnreadableLog | undefined> =>
  read(store, name).catch((error: unknown) => {
    if (!hasCode(error, ...OWN_FAILURES)) throw error;
    return { name, code: error.code, problem: error.message };
  });

/** Reads a page, and tells whether more entries lie in its direction. */
export async function pageOfLog(log: OpenedLog, options: LogReadOptions) {
  const entries = await log.read(options);
  const last = entries.at(-1)?.position;
  if (last === undefined) return { entries, more: false };
  const [after, before] = options.reverse ? [options.after ?? '', last] : [last, options.before];
  // With `after`, this read would fail if entries had ended since the first.
  const [further] = await log.read({ before, reverse: true, limit: 1 });
  return { entries, more: further !== undefined && further.position > after };
}

/**
 * Completes a change of the retention with the limits that it does not name. In `given`, Infinity lifts one.
 * @throws KvError INVALID_ARGUMENT
 */
export function mergedRetention(present: Retention | undefined, given: Retention): LogOptions {
  if (present === undefined && given.keepMs === undefined)
    throw invalidArgument('the log has no retention yet: also say for how long it keeps its entries');
  const maxEntries = finite(given.maxEntries ?? present?.maxEntries);
  return {
    keepMs: given.keepMs ?? present?.keepMs ?? Number.POSITIVE_INFINITY,
    ...(maxEntries !== undefined && { maxEntries }),
  };
}
