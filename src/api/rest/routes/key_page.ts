/**
 * Paginated key listing: `GET /v1/kv?prefix=...`.
 *
 * Invariant: all pages of a listing are read at the same revision, which the cursor carries.
 */
import * as z from 'zod';
import { KvError } from '../../../foundation/errors.ts';
import { compareKeys, keyAfter } from '../../../foundation/record.ts';
import type { CallOptions } from '../../../service/service.ts';
import { component, Entry, flag, revision } from '../routing/components.ts';
import { entryJson } from '../routing/entry_json.ts';
import {
  type KeyRange,
  RANGE_QUERY,
  READ_QUERY,
  rangeOf,
  readOptionsOf,
  wholeNumber,
} from '../routing/parameters.ts';
import type { ParsedParams, RouteDependencies } from '../routing/route.ts';

const PAGE_RECORDS = 1_000;
const PAGE_BYTES = 1024 * 1024;

export const PAGE_QUERY = {
  ...RANGE_QUERY,
  ...READ_QUERY,
  limit: wholeNumber.optional().describe(`Entries of a page, at most ${PAGE_RECORDS}.`),
  reverse: flag,
  keysOnly: flag,
  cursor: z.string().optional().describe('That of the page before.'),
};

export const Page = component(
  'Page',
  z.object({
    revision: revision.describe('The one that all pages show.'),
    entries: z.array(Entry),
    cursor: z.string().optional().describe('Gives the next page; missing on the last.'),
  }),
);

/** Returns a `Page` as JSON. It fits the door's limit unless a single entry is too long. */
export async function readPage(
  { service, maxBodyBytes }: RouteDependencies,
  query: ParsedParams<typeof PAGE_QUERY>,
  options: CallOptions,
): Promise<string> {
  const { reverse = false, keysOnly = false, cursor } = query;
  const limit = Math.min(query.limit || PAGE_RECORDS, PAGE_RECORDS);
  const from = cursor === undefined ? undefined : parseCursor(cursor);
  if (from !== undefined && query.revision && query.revision !== from.revision)
    throw new KvError(
      'INVALID_ARGUMENT',
      `revision is ${query.revision}, but the cursor is of ${from.revision}`,
    );
  const range = remainingRange(rangeOf(query), from?.key, reverse);
  const read = from === undefined ? readOptionsOf(query) : pinned(from.revision);
  const limitBytes = maxBodyBytes?.();
  const page = await service.scan(
    { ...range, ...read, reverse, keysOnly, limit, maxBytes: Math.min(PAGE_BYTES, limitBytes ?? PAGE_BYTES) },
    options,
  );
  const entries = page.records.map((record) => entryJson(record, keysOnly));
  for (let more = page.more; ; more = true) {
    const last = page.records[entries.length - 1];
    const next = more && last !== undefined ? { cursor: `${page.revision}.${base64Of(last.key)}` } : {};
    const json = JSON.stringify({ revision: page.revision, entries, ...next } satisfies z.input<typeof Page>);
    const fraction = limitBytes === undefined ? 1 : limitBytes / Buffer.byteLength(json);
    if (fraction >= 1 || entries.length <= 1) return json;
    // Drop at least a tenth, so that few rounds are needed when the large entries come first.
    entries.length = Math.max(1, Math.floor(entries.length * Math.min(fraction, 0.9)));
  }
}

const base64Of = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64url');

/** Returns the part of the range that remains after the previous page's last key. */
function remainingRange({ start, end }: KeyRange, last: Uint8Array | undefined, reverse: boolean): KeyRange {
  if (last === undefined) return { start, end };
  if (compareKeys(last, start) < 0 || compareKeys(last, end) >= 0)
    throw new KvError(
      'INVALID_ARGUMENT',
      'the cursor is of another range: repeat the bounds of the first page',
    );
  return reverse ? { start, end: last } : { start: keyAfter(last), end };
}

const pinned = (revision: number) => ({ level: 'sequential', minRevision: revision, revision }) as const;

function parseCursor(text: string): { readonly revision: number; readonly key: Uint8Array } {
  const [, revision, key] = /^(\d{1,15})\.([\w-]+)$/.exec(text) ?? [];
  if (revision === undefined || key === undefined)
    throw new KvError('INVALID_ARGUMENT', 'the cursor is none that this store gave');
  return { revision: Number(revision), key: Buffer.from(key, 'base64url') };
}
