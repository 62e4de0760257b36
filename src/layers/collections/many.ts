/**
 * Puts or deletes any number of records, in batches.
 *
 * Invariant: the input is written in order, so after a failure exactly its first `done` items are written.
 */

import type { CallOptions } from '../../client/types/store_types.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import { hasProperty } from '../../foundation/is_object.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import { type CollectionContext, evenIfFull, FULL, type Tx } from './context.ts';
import { RecordId } from './keys.ts';
import type { Change } from './rules.ts';
import { stoppedAt } from './stopped_at.ts';

const MAX_BUFFERED_RECORDS = 1_000;
const MAX_BUFFERED_BYTES = 4 * 1024 * 1024;
/** One record may have caused these, so its batch is halved until that record is alone. */
const REFUSALS = ['UNIQUE_VIOLATION', 'CONDITION_FAILED', 'INVALID_ARGUMENT', 'KEY_TOO_LARGE', ...FULL];

export type Items<Item> = Iterable<Item> | AsyncIterable<Item>;

export interface ManyCall<Item> {
  readonly name: string;
  readonly joined: Tx | undefined;
  readonly options: CallOptions;
  idOf(item: Item): unknown;
  changeOf(id: RecordId, item: Item): MaybePromise<Change>;
  /** Buffers changes of distinct records. Its result runs once they are committed. */
  write(tx: Tx, changes: readonly Change[], isRetry: boolean): Promise<(() => void) | undefined>;
}

/** Returns the number of items. */
export async function writeMany<Item>(
  context: CollectionContext,
  items: Items<Item>,
  call: ManyCall<Item>,
): Promise<number> {
  const { name, joined, options } = call;
  if (
    typeof items !== 'object' ||
    !(hasProperty(items, Symbol.iterator) || hasProperty(items, Symbol.asyncIterator))
  )
    throw invalidArgument(`${name} takes an array, or any other iterable`);
  const buffered = new Map<string, Change>();
  let [done, bytes] = [0, 0];
  /** The record that is being checked or written. */
  let current: RecordId | undefined;
  const flush = async (): Promise<void> => {
    let left = [...buffered.values()];
    let isRetry = false;
    buffered.clear();
    bytes = 0;
    const step = async (tx: Tx, size: number) => {
      const batch = left.slice(0, size);
      current = batch[0]!.id;
      const writing = call.write(tx, batch, isRetry);
      isRetry = true;
      const after = await writing;
      const onCommit = (): void => {
        [left, isRetry] = [left.slice(size), false];
        done += batch.length;
        after?.();
      };
      return { more: left.length > size, done: onCommit };
    };
    if (left.length === 0) return;
    if (left[0]!.stored !== undefined)
      return context.inBatches(step, options, { joined, halvesOn: REFUSALS });
    await evenIfFull((withoutMarks) => {
      left = left.map((change) => ({ ...change, withoutMarks }));
      return context.inBatches(step, options, { joined });
    });
  };
  try {
    try {
      for await (const item of items) {
        const id = RecordId.checked(call.idOf(item));
        if (buffered.has(id.encoded)) await flush();
        current = id;
        const checking = call.changeOf(id, item);
        const change = checking instanceof Promise ? await checking : checking;
        buffered.set(id.encoded, change);
        bytes += change.stored?.bytes.length ?? 0;
        if (buffered.size >= MAX_BUFFERED_RECORDS || bytes >= MAX_BUFFERED_BYTES) await flush();
        current = undefined;
      }
    } finally {
      // The records before one that cannot be read or checked are written too.
      const failed = current;
      await flush();
      current = failed;
    }
  } catch (error) {
    throw stoppedAt(error, name, current, done);
  }
  return done;
}
