/**
 * Checks, before a write is logged, that the data it will read is readable.
 *
 * A single-node cluster cannot recover from a logged entry that it cannot apply, even by restarting. It
 * therefore reads first and rejects the write on failure. If the disk fails between the check and the apply,
 * the node stops.
 *
 * Invariant: the check reads at least the blocks that `Engine.load` reads for the same request.
 */

import { keyAfter, type MaybePromise, type ScanPage } from '../../foundation/record.ts';
import type { Engine, IndexRange, LoadRequest } from '../../storage/engine/engine_port.ts';

const PAGE_RECORDS = 1_024;
const PAGE_BYTES = 1024 * 1024;

/**
 * Returns undefined if the check passed synchronously, otherwise a promise that resolves when it passes.
 * @param revision The store's current revision.
 * @throws (or rejects with) KvError CORRUPT
 */
export function checkReadable(
  engine: Engine,
  request: LoadRequest,
  revision: number,
): Promise<void> | undefined {
  const { keys, ranges, older, naming } = request;
  if (keys.length <= 1 && ranges.length === 0 && older === undefined && naming === undefined)
    return keys.length === 0 ? undefined : (engine.checkReadable(keys[0]!) ?? undefined);
  const pendingReads: Promise<unknown>[] = [];
  const wait = (answer: unknown): void => {
    if (answer instanceof Promise) pendingReads.push(answer);
  };
  try {
    for (const key of keys) wait(engine.checkReadable(key));
    for (const { key, revision: at } of older ?? []) wait(engine.get(key, at));
    for (const range of ranges) {
      // Copy the bounds: the command's buffer may be reused before a later page is read.
      const [start, end] = [new Uint8Array(range.start), range.end && new Uint8Array(range.end)];
      wait(checkRange(engine, start, end, range.revision === 0 ? revision : range.revision));
    }
    for (const rows of naming ?? []) wait(checkIndexedKeys(engine, rows, revision));
  } catch (error) {
    // Only the first error is reported. Prevent unhandled rejections from the remaining reads.
    for (const answer of pendingReads) answer.catch(() => undefined);
    throw error;
  }
  return pendingReads.length === 0 ? undefined : Promise.all(pendingReads).then(() => undefined);
}

/** Reads a range page by page. Stays synchronous as long as the engine returns pages synchronously. */
function checkRange(
  engine: Engine,
  start: Uint8Array,
  end: Uint8Array | undefined,
  revision: number,
): MaybePromise<void> {
  let from = start;
  for (;;) {
    const page = engine.scan({
      start: from,
      end,
      revision,
      reverse: false,
      limit: PAGE_RECORDS,
      maxBytes: PAGE_BYTES,
      keysOnly: true,
      tombstones: true,
    });
    if (page instanceof Promise) {
      return page.then((loadedPage) => {
        const next = nextStart(loadedPage);
        return next === undefined ? undefined : checkRange(engine, next, end, revision);
      });
    }
    const next = nextStart(page);
    if (next === undefined) return undefined;
    from = next;
  }
}

/** Reads index rows and the keys that they refer to. */
async function checkIndexedKeys(engine: Engine, rows: IndexRange, revision: number): Promise<void> {
  let start: Uint8Array | undefined = rows.start;
  while (start !== undefined) {
    const page: ScanPage = await engine.scan({
      start,
      end: rows.end,
      revision,
      reverse: false,
      limit: PAGE_RECORDS,
      maxBytes: PAGE_BYTES,
      keysOnly: true,
    });
    start = nextStart(page);
    const keys = page.records.flatMap(({ key }) => {
      const indexedKey = rows.keyOf(key);
      return indexedKey === undefined ? [] : [new Uint8Array(indexedKey)];
    });
    for (const key of keys) await engine.checkReadable(key);
  }
}

function nextStart({ records, more }: ScanPage): Uint8Array | undefined {
  const last = records.at(-1);
  return more && last !== undefined ? keyAfter(last.key) : undefined;
}
