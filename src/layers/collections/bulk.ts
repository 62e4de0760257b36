/**
 * Clears, drops and migrates a collection, in batches beside its writers.
 *
 * Invariant: a batch of a migration commits together with its progress, so no record is changed twice in one
 * run, whatever crashes and however many programs take part.
 */

import { nothingReturned } from '../../client/internals.ts';
import { checkCount } from '../../client/requests/operations.ts';
import { nameOf } from '../../client/transactions/write_buffer.ts';
import type { CallOptions } from '../../client/types/store_types.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import { compareKeys } from '../../foundation/record.ts';
import { tryParseJson } from '../../foundation/stored_json.ts';
import { below } from '../../foundation/tuple_layout.ts';
import { countJsonParts } from '../../wire/bytes/json_outline.ts';
import { bytesOf, idAfter, type KeyRange, RecordId } from './keys.ts';
import { evenIfFull, type Link } from './link.ts';
import type { Change } from './rules.ts';
import { stoppedAt } from './stopped_at.ts';
import type { AnyId, MigrateOptions, MigrateResult } from './types.ts';
import type { Upkeep } from './upkeep.ts';
import { decodeRecord, type Validator } from './validator.ts';
import type { Writes } from './writes.ts';

/** Parsing more would hold a node for too long, and could fill its heap. */
const MAX_TOOL_PARTS = 500_000;

/**
 * Deletes records up to the one that is last at the start, so that writers cannot keep it running.
 * @param isTool It may run in a node, so the bytes and the entries of a batch are bounded too.
 */
export async function clear(
  link: Link,
  range: KeyRange,
  options: CallOptions,
  isTool = false,
): Promise<{ deleted: number; revision: number }> {
  const result = { deleted: 0, revision: 0 };
  const [last] = (await link.list(range, 1, options, true)).records;
  if (last === undefined) return result;
  await evenIfFull((withoutMarks) =>
    link.walk(
      { start: range.start, end: `${nameOf(last.key)}\0` },
      async (tx, records) => {
        const count = await link.plan(tx, (plan, facts) => {
          const indexes = link.indexesIn(facts);
          const present = records.filter(({ key }) => facts.read(nameOf(key)) !== undefined);
          let entries = 0;
          const onEntries = (_: string, { length }: readonly string[]): void => {
            entries += length;
          };
          for (const { key, value } of present) {
            // This halves the batch before it has cost much.
            if (isTool) checkCount(entries, link.limits);
            entries += indexes.live.length;
            const id = idAfter(link.keys.records, key);
            const isUnread = isTool && countJsonParts(value) > MAX_TOOL_PARTS;
            if (id === undefined) plan.delete(nameOf(key));
            else plan.change(indexes, { id, stored: undefined, withoutMarks, isUnread, onEntries })();
          }
          return present.length;
        });
        return () =>
          Object.assign(result, {
            deleted: result.deleted + count,
            revision: tx.revision || result.revision,
          });
      },
      options,
      !isTool,
    ),
  );
  return result;
}

/** The indexes go first, which spares the deletes their work. */
export async function drop(link: Link, upkeep: Upkeep, options: CallOptions): Promise<number> {
  const { keys } = link;
  const { all } = await link.transaction((tx) => link.indexes(tx), options);
  for (const { name } of all) await upkeep.drop(name, options);
  const { deleted } = await clear(link, below(keys.records), options);
  await link.walk(
    below(keys.key('migration')),
    (tx, progress) =>
      link.plan(tx, (plan) => {
        for (const { key } of progress) plan.delete(nameOf(key));
        return undefined;
      }),
    options,
  );
  await link.transaction(
    (tx) =>
      link.plan(tx, (plan, facts) => {
        if (link.indexesIn(facts).all.every(({ state }) => state === 'dropped')) plan.delete(keys.registry);
      }),
    options,
  );
  return deleted;
}

interface MigrationParts {
  readonly link: Link;
  readonly writes: Writes;
  readonly validator: Validator;
}
type Migration = (value: unknown, id: AnyId) => unknown;

/**
 * The unnamed migration that each collection handle started last, when it may begin, and when all have ended.
 */
const unnamedRuns = new WeakMap<
  Link,
  { readonly change: Migration; readonly turn: Promise<void> | undefined; readonly ended: Promise<void> }
>();

/** Without a name, a function is known by its text, and resumes only the run of one with the same text. */
export async function migrate(
  parts: MigrationParts,
  change: Migration,
  options: MigrateOptions,
): Promise<MigrateResult> {
  if (options.name !== undefined) return runMigration(parts, change, options.name, options);
  const text = String(change);
  if (/\{\s*\[native code\]\s*\}$/.test(text))
    throw invalidArgument('a migration with a bound or built-in function needs a name');
  const { createHash } = process.getBuiltinModule('node:crypto');
  const name = `#${createHash('sha256').update(text).digest('hex').slice(0, 16)}`;
  // Closures of one text differ, so they must not share a run.
  const earlier = unnamedRuns.get(parts.link);
  const turn = earlier?.change === change ? earlier.turn : earlier?.ended;
  const run = Promise.resolve(turn).then(() => runMigration(parts, change, name, options));
  unnamedRuns.set(parts.link, {
    change,
    turn,
    ended: Promise.allSettled([earlier?.ended, run]).then(ignore),
  });
  return run;
}

function ignore(): void {}

async function runMigration(
  { link, writes, validator }: MigrationParts,
  change: Migration,
  name: string,
  options: MigrateOptions,
): Promise<MigrateResult> {
  const { keys } = link;
  const progressKey = keys.key('migration', name);
  const result = { changed: 0, unchanged: 0 };
  let hasBegun = false;
  await link.inBatches(async (tx, size) => {
    const stored = await tx.read(bytesOf(progressKey));
    const progress = stored && tryParseJson(stored.value);
    // Another program has finished this run.
    if (progress === true || (hasBegun && stored === undefined)) return { more: false };
    hasBegun ||= stored !== undefined;
    const last = RecordId.stored(progress);
    const start = `${last === undefined ? keys.records : keys.record(last)}\0`;
    const page = await link.list({ start, end: below(keys.records).end }, size, options);
    const ids = page.records.flatMap(({ key }) => idAfter(keys.records, key) ?? []);
    const olds = await Promise.all(ids.map((id) => tx.read(bytesOf(keys.record(id)))));
    const changes: Change[] = [];
    for (const [at, old] of olds.entries()) {
      if (old === undefined) continue;
      const id = ids[at]!;
      const next = await (async () => {
        const input = await change(decodeRecord(old), id.id);
        if (input === undefined) throw nothingReturned('migrate');
        return validator.updated(old, input, true);
      })().catch((error: unknown) => Promise.reject(stoppedAt(error, 'the migration', id)));
      if (compareKeys(next.bytes, old.value) !== 0) changes.push({ id, stored: next, keepsTtl: true });
    }
    await writes.apply(tx, changes);
    await link.plan(tx, (plan) => {
      if (page.more)
        plan.putJson(
          progressKey,
          (ids.at(-1) ?? RecordId.checked(undefined, `a key among the records of ${keys.name}`)).id,
        );
      else if (options.name !== undefined) plan.putJson(progressKey, true);
      else if (stored !== undefined) plan.delete(progressKey);
    });
    const done = (): void => {
      hasBegun = true;
      result.changed += changes.length;
      result.unchanged += olds.filter(Boolean).length - changes.length;
    };
    return { more: page.more, done };
  }, options);
  return result;
}
