/** Reads and sets the retention of a log, sums up its state, and drops it. */
import { internalsOf } from '../../client/internals.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { deletion } from '../../client/transactions/write_buffer.ts';
import { PLAIN, scopeOf } from '../../client/transactions/write_scope.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import { BatchSize } from '../../foundation/pacing/batch_size.ts';
import { plainPut } from '../../kv/model/steps.ts';
import {
  askOf,
  headOf,
  longest,
  marksOf,
  type Retention,
  retentionOf,
  UNLIMITED,
} from '../../layer_rules/log/log_head.ts';
import { alarm } from '../../layer_rules/log/log_keys.ts';
import { partsOfText } from '../../layer_rules/queue/job_keys.ts';
import { progressOf } from './consumer.ts';
import type { LogOptions } from './types.ts';
import { COUNT_KEY, HEAD_KEY, type LogView, RULES_KEY, storedKeyIn, writeTo } from './view.ts';

const DROPPED_ENTRIES = 2_000;

export interface LogStats {
  /** The number of entries that have not ended. */
  readonly length: number;
  /** Undefined for an empty log without a stored one. */
  readonly retention: LogOptions | undefined;
  readonly consumers: readonly { readonly name: string; readonly position: string; readonly lag: number }[];
}

export const optionsOf = ({ keepMs, maxEntries }: Retention): LogOptions => ({
  keepMs: keepMs < UNLIMITED ? keepMs : Number.POSITIVE_INFINITY,
  ...(maxEntries < UNLIMITED && { maxEntries }),
});

export async function setRetention(view: LogView, retention: Retention | undefined): Promise<void> {
  const key = storedKeyIn(view, RULES_KEY);
  const rules = retention ? plainPut(key, Buffer.from(JSON.stringify(retention))) : deletion(key);
  const success = [rules, alarm(storedKeyIn(view, ['trim', 'now']), 1)];
  const { order } = internalsOf(view).core;
  try {
    await order.run(scopeOf(success, PLAIN), NO_OPTIONS, () => writeTo(view, success));
  } catch (cause) {
    if (!hasCode(cause, 'QUOTA_EXCEEDED')) throw cause;
    const message = `${cause.message}; a retention takes two keys: raise the quota for this call, or drop the log`;
    throw new KvError(cause.code, message, { cause });
  }
}

/** Returns the retention in force, and the one that the newest entries have asked for, if the log knows. */
export function retentionsOf(
  view: LogView,
): Promise<Partial<Record<'inForce' | 'newest', Retention | undefined>>> {
  return view.transaction(async (tx) => {
    const [[rules, head], alarms, oldest] = await Promise.all([
      tx.getMany([RULES_KEY, HEAD_KEY]),
      tx.range({ prefix: ['trim'] }),
      tx.range({ prefix: ['entry'], limit: 1, keysOnly: true }),
    ]);
    if (rules !== undefined) return { inForce: retentionOf(rules), newest: retentionOf(rules) };
    const marks = marksOf(head);
    const asked = longest(alarms.entries.map(({ key, value }) => askOf(partsOfText(key), value)));
    const [first] = oldest.entries;
    // An entry that was appended below feature level 7 has only its own TTL, if any.
    const hasTtl = first?.expiresAtMs !== undefined;
    const older = head === undefined && first && (hasTtl || !asked) ? retentionOf(undefined) : undefined;
    return {
      inForce: longest([...marks, asked, older]),
      newest: asked ?? (hasTtl ? undefined : (marks.at(-1) ?? older)),
    };
  });
}

/** Returns undefined if the log has no key. */
export async function statsOf(view: LogView): Promise<LogStats | undefined> {
  const [{ inForce }, [counter, head]] = await Promise.all([
    retentionsOf(view),
    view.getMany([COUNT_KEY, HEAD_KEY]),
  ]);
  const count = Number(counter ?? 0);
  const length =
    head === undefined
      ? await view.count({ prefix: ['entry'] })
      : Math.max(0, count - headOf(head).goneCount);
  const consumers = await Array.fromAsync(view.scan({ prefix: ['consumer'] }), ({ key, value }) => {
    const progress = progressOf(value)!;
    const lag = Math.max(0, Math.min(length, count - progress.count));
    return { name: partsOfText(key)[1] ?? '', position: progress.position, lag };
  });
  if (counter === undefined && inForce === undefined && consumers.length === 0) return undefined;
  return { length, retention: inForce && optionsOf(inForce), consumers };
}

/** A long log loses its head with its oldest entries, so that no reader skips an entry unawares. */
export async function drop(view: LogView): Promise<void> {
  for (const size = new BatchSize(DROPPED_ENTRIES); ;) {
    let refusal: unknown;
    try {
      await view.deleteRange({ prefix: [] });
      return;
    } catch (error) {
      if (!hasCode(error, 'REQUEST_TOO_LARGE')) throw error;
      refusal = error;
    }
    let found = 0;
    for (let more = true; more;) {
      const page = await view.range({ prefix: ['entry'], limit: size.items, keysOnly: true });
      const keys = [HEAD_KEY, ...page.entries.map(({ key }) => key)];
      found += page.entries.length;
      try {
        await view.batch(keys.map((key) => ({ type: 'delete', key }) as const));
        more = page.more;
      } catch (error) {
        if (!size.halveFor(error)) throw error;
      }
    }
    if (found === 0) throw refusal;
  }
}
