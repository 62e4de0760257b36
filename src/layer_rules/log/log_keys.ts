/**
 * The keys of a log, below `['log', name]` (docs/internals/formats/event_log.md).
 *
 *     ['consumer', name]             how far a consumer has come
 *     ['count']                      how many entries were ever appended
 *     ['entry', revision, index]     the value; with a TTL if it was appended below feature level 7
 *     ['head']                       LogHead (log_head.ts)
 *     ['lock', name]                 leased by the process that runs a consumer
 *     ['rules']                      the stored Retention
 *     ['trim', keepMs, maxEntries]   the alarm of appends, and the retention that they ask for
 *     ['trim', 'next']               the leader's alarm; its value may be an ask that it has yet to record
 *     ['trim', 'now']                the alarm of `setRetention`
 *
 * An alarm is a key with a TTL. When it is due, the leader visits its log (node/logs/). So the
 * index of expiry times lists the logs that need work, for every leader and after every restart.
 */
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { STRING_BREAK, STRING_TAG } from '../../foundation/encoding/tuple_layout.ts';
import type { PutOp } from '../../kv/model/command.ts';
import { plainPut } from '../../kv/model/steps.ts';

export const ALARM_VALUE: Uint8Array = Buffer.from('0');

/** Sets an alarm unless it is set. It needs feature level 7, so no leader meets one that it would ignore. */
export const alarm = (key: Uint8Array, delayMs: number): PutOp => ({
  ...plainPut(key, ALARM_VALUE, delayMs),
  ifMissing: true,
});

/** Matches a key up to the end of a log's prefix, if one of the `endings` follows. */
const logBefore = (...endings: string[][]): RegExp =>
  new RegExp(
    `${STRING_TAG}log${STRING_BREAK}[^\\0]+\\0(?=${STRING_TAG}(?:${endings.map((parts) => parts.join(STRING_BREAK)).join('|')}))`,
  );

const ALARMS = [
  ['trim', '(?:next|now)\\0$'],
  ['trim', '\\d+', '\\d+\\0$'],
];
export const LOG_ALARM = logBefore(...ALARMS);
/** The keys whose expiry is the work of a visit. */
export const LOG_EXPIRY = logBefore(...ALARMS, ['entry', '\\d{16}', '\\d{6}\\0$']);
/** Also matches the bounds of a range. */
export const LOG_ENTRIES = logBefore(['entry\\0']);
/** Every log with a consumer or an entry has one of these. */
export const LOG_KEYS = logBefore(['consumer\\0'], ['count\\0$'], ['entry\\0']);

/** Returns the prefix of the log that has a key of this shape, with one character for each byte. */
export function logOf(key: Uint8Array, shape: RegExp): string | undefined {
  const text = nameOf(key);
  const match = shape.exec(text);
  return match ? text.slice(0, match.index + match[0].length) : undefined;
}
