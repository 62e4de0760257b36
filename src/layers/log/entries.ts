/**
 * Writes and reads the entries of a log, below `['log', name]` (docs/internals/formats/queue.md).
 *
 *     ['consumer', name]           how far a consumer has come (consumer.ts)
 *     ['count']                    how many entries were ever appended
 *     ['entry', revision, index]   the value, with `keepMs` as its TTL
 *     ['lock', name]               leased by the process that runs a consumer
 *
 * Invariant: entries expire in their order, so a reader whose last entry still exists has missed none.
 */
import { type AnyTransaction, internalsOf, transactionInternalsOf } from '../../client/internals.ts';
import { storedKeyOf } from '../../client/requests/key_range.ts';
import { incrementOperation, valueBytes } from '../../client/requests/operations.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { endlessIterator } from '../../client/store_streams.ts';
import { PLAIN, scopeOf } from '../../client/transactions/write_scope.ts';
import type { Store } from '../../client/types/store_types.ts';
import { BatchSize } from '../../foundation/batch_size.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import type { PutOp } from '../../kv/model/command.ts';
import { withRevisionPart } from '../../kv/model/revision_keys.ts';
import { plainPut } from '../../kv/model/steps.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';
import { partsOfText } from '../../wire/queue/job_keys.ts';
import type { LogEntry, LogFollowOptions } from './types.ts';

export const PAGE_ENTRIES = 100;
export const POSITION = /^\d{16}-\d{6}$/;
export const COUNT_KEY = ['count'];
/** Stands before every position. */
export const START = '';
const INDEX_DIGITS = 6;
const END_KEY = ['entry', ':'];

export type LogView = Store<unknown, unknown, string>;

interface EntryPage {
  readonly entries: LogEntry<unknown>[];
  readonly more: boolean;
  readonly revision: number;
  /** False if the entry before the page has expired, and with it perhaps later ones. */
  readonly isJoined: boolean;
}

const keyOf = (position: string): string[] => ['entry', ...position.split('-')];
const positionOf = (key: string): string => partsOfText(key).slice(1).join('-');

export class LogEntries {
  readonly view: LogView;
  readonly #ttlMs: number;

  constructor(view: LogView, keepMs: number) {
    this.view = view;
    this.#ttlMs = Number.isFinite(keepMs) ? Math.ceil(keepMs) : 0;
  }

  #put(value: unknown, index: number): PutOp {
    const { form, limits } = internalsOf(this.view);
    const put = plainPut(storedKeyOf(['entry'], limits), valueBytes(value, form, limits), this.#ttlMs);
    return withRevisionPart(put, [String(index).padStart(INDEX_DIGITS, '0')]);
  }

  /** A plain write, so that appends which nobody awaits keep their order. */
  async append(value: unknown): Promise<void> {
    const { core, limits } = internalsOf(this.view);
    core.checkOpen();
    const success = [this.#put(value, 0), incrementOperation(COUNT_KEY, {}, limits)];
    const command = { type: 'txn', id: NO_WRITE_ID, compares: [], success, failure: [] } as const;
    await core.order.run(scopeOf(success, PLAIN), NO_OPTIONS, async () =>
      core.accept('txn', await core.write(command, NO_OPTIONS)),
    );
  }

  appendIn(tx: AnyTransaction, value: unknown): void {
    const [attempt, joined] = [transactionInternalsOf(tx), tx.join(this.view)];
    attempt.checkOpen();
    const put = this.#put(value, attempt.writes.appendedCount);
    // Take the counter's place first, so that no entry is buffered without it.
    joined.add(COUNT_KEY, { by: 0 });
    attempt.write([put]);
    joined.add(COUNT_KEY);
  }

  /** Returns fewer entries than `limit` if they exceed the size of a response. */
  async page(after: string, limit: number, signal?: AbortSignal): Promise<EntryPage> {
    for (const size = new BatchSize(limit); ;)
      try {
        return await this.#page(after, size.items, signal);
      } catch (error) {
        if (!size.halveFor(error)) throw error;
      }
  }

  async #page(after: string, limit: number, signal: AbortSignal | undefined): Promise<EntryPage> {
    const read = await this.view.range({ gte: keyOf(after), lt: END_KEY, limit: limit + 1, signal });
    const all = read.entries.map(({ key, value }) => ({ position: positionOf(key), value }));
    const isJoined = all[0]?.position === after;
    const entries = isJoined ? all.slice(1) : all.slice(0, limit);
    return {
      entries,
      more: read.more || (!isJoined && all.length > limit),
      revision: read.revision,
      isJoined,
    };
  }

  /** @throws KvError COMPACTED */
  async joinedPage(after: string, limit: number, signal?: AbortSignal): Promise<EntryPage> {
    const page = await this.page(after, limit, signal);
    if (page.isJoined || after === START) return page;
    throw new KvError(
      'COMPACTED',
      `the log has no entry ${after}: if it has expired, later ones may have too; omit after to begin with the oldest`,
    );
  }

  countAfter(position: string, revision?: number): Promise<number> {
    return this.view.count({ gt: keyOf(position), lt: END_KEY, revision });
  }

  /** Yields the entries that are appended after `revision`. Ends if a compaction overtakes it. */
  async *appendedAfter(revision: number, signal: AbortSignal | undefined): AsyncGenerator<LogEntry<unknown>> {
    try {
      for await (const change of this.view.watch({ prefix: ['entry'], fromRevision: revision + 1, signal }))
        if (change.type === 'put') yield { position: positionOf(change.key), value: change.value };
    } catch (error) {
      if (!hasCode(error, 'COMPACTED')) throw error;
    }
  }

  follow({ after, signal }: LogFollowOptions): AsyncGenerator<LogEntry<unknown>> {
    return endlessIterator(internalsOf(this.view).core, signal, (ended) =>
      this.#follow(after ?? START, ended),
    );
  }

  async *#follow(after: string, signal: AbortSignal): AsyncGenerator<LogEntry<unknown>> {
    try {
      while (!signal.aborted) {
        const { entries, more, revision } = await this.joinedPage(after, PAGE_ENTRIES, signal);
        for (const source of more ? [entries] : [entries, this.appendedAfter(revision, signal)])
          for await (const entry of source) {
            if (signal.aborted) return;
            after = entry.position;
            yield entry;
          }
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }
}
