/**
 * Decides what to store in each part ("cell", cells.ts) of a record that `update` or `migrate` has changed.
 * The stored values have been through the schema's transform once, so the schema's new output may have
 * transformed them twice. The verdict is to take that output, keep the stored value, or refuse the write.
 *
 * Only "disturbed" cells need a verdict: those that the schema changes when it runs on the stored record. The
 * main test feeds the schema's output for such a cell back in as input. The cell "settles" if it then comes
 * out the same. Trimmed text settles. A price that is multiplied by 100 on every run does not, nor does a
 * total that is derived from that price.
 *
 * Suppose that one transform of the whole record multiplies `price` by 100, and derives `total` from that and
 * `count`. If an update changes neither field, `price` and `total` keep their stored values. If it changes
 * `count`, the stored total is stale, and the schema's new total comes from a price that was multiplied
 * twice. That total does not settle, so the write is refused.
 */
import { passesUnchanged } from '../declared_parts.ts';
import { agrees, isList, isSame, itemsOf, keyOf, type Path, partAt, withoutFields } from '../record_parts.ts';
import { uncheckedAmong } from '../schema_runs.ts';
import { strippedFields } from '../stripped_fields.ts';
import { type Case, hasSameType, isUntouched, passOver, passWith, type Verdict } from './case.ts';
import { type Cell, fits, isReproduced } from './cells.ts';
import { CoarseStamps } from './coarse_stamps.ts';
import { changesLostToFallbacks } from './fallbacks.ts';
import { fieldsRead } from './fields_read.ts';
import { type BareLists, bareListsOf, tidiedLists } from './lists.ts';
import { verdictsOnLostInputs } from './lost_inputs.ts';
import { isAffected } from './stamps.ts';
import { isErased, textOf, timeOf, unitOf } from './values.ts';

export async function verdictsOn(given: Case): Promise<{ kept: Cell[]; refused: Path[] }> {
  const fallbacks = await changesLostToFallbacks(given);
  const disturbed = given.leaves.filter((cell) => cell.stored !== undefined && !isReproduced(cell));
  if (fallbacks.length > 0 || disturbed.length === 0) return { kept: [], refused: fallbacks };

  const read = await fieldsRead(given.schema, given.root.input);
  const bare = await bareListsOf(given, disturbed);
  const verdicts = await verdictsOnLostInputs(given, disturbed, read, bare);
  const open = disturbed.filter((cell) => !verdicts.has(cell));
  const facts = await factsAbout(given, open, read, bare);
  for (const cell of open) verdicts.set(cell, await verdictOn(cell, given, facts));
  for (const cell of disturbed)
    if (facts.isWholeList(cell) && verdicts.get(cell) === 'keep')
      verdicts.set(cell, verdictOnList(cell, given, facts));

  const kept = disturbed.filter((cell) => verdicts.get(cell) === 'keep');
  const redone = kept.filter((cell) => read.has(keyOf(cell.path)));
  // Look for a wrong second transform that the test `settles` misses. That test runs the schema on its own
  // output, and trusts a value that comes out the same. But three kinds of wrong value also come out the
  // same: a fallback from `catch`, a number that was rounded to 0, and a sorted or filtered list. If the
  // record has one, the fields that the schema derives may be wrong too, so the write is refused below.
  const hasHiddenErrors = redone.some(
    (cell) =>
      facts.settles(cell) &&
      (facts.ignored.has(cell) || facts.erased.has(cell) || (facts.tidies && facts.isWholeList(cell))),
  );
  const isOrderUnsure = redone.some((cell) => cell.isSorted && !facts.settles(cell));
  const isRefused = (cell: Cell): boolean => {
    const verdict = verdicts.get(cell) ?? 'take';
    if (verdict !== 'take') return verdict === 'refuse';
    if (cell.output === undefined || isSame(cell.output, cell.input)) return false;
    if (isOrderUnsure && cell.isSorted && !isUntouched(cell)) return true;
    if (hasHiddenErrors && (verdicts.has(cell) || cell.stored === undefined) && !read.has(keyOf(cell.path)))
      return true;
    return kept.length > 0 && facts.isFed && !facts.settles(cell);
  };
  return { kept, refused: given.leaves.filter(isRefused).map(({ path }) => path) };
}

type Facts = Awaited<ReturnType<typeof factsAbout>>;

async function factsAbout(
  given: Case,
  cells: readonly Cell[],
  read: ReadonlyMap<string, Path>,
  bare: BareLists,
) {
  const { root, run } = given;
  const isRead = (cell: Cell): boolean => cell.path.length === 0 || read.has(keyOf(cell.path));
  const isConverted = (cell: Cell): boolean => given.converted.has(keyOf(cell.storedPath!));
  const alone = cells.filter(isUntouched);
  const dropped = strippedFields(root.input, root.output);
  const stripped = new Set(dropped.map(({ path }) => keyOf(path)));
  const named = alone.filter((cell) => isRead(cell) && !isConverted(cell) && !stripped.has(keyOf(cell.path)));
  const ignored = new Set(await uncheckedAmong(run, root.input, named));
  // The schema accepts any value in the fields in `ignored`, which suggests a fallback such as zod's `catch`.
  // Find those whose stored value is valid and passes the field's own schema unchanged. No fallback has
  // changed such a field: a transform of an enclosing object has overwritten it.
  const overwritten = new Set<Cell>();
  for (const cell of ignored)
    if (await passesUnchanged(given.schema, cell.path, cell.stored)) overwritten.add(cell);
  const feeding = alone.filter((cell) => ignored.has(cell) || (hasSameType(cell) && !isConverted(cell)));
  // Run the schema on its own output, to see which values change a second time. A field with a fallback
  // (zod's `catch`) gets its stored value as text instead, such as a `Date` as an ISO string. Its output
  // would probably be invalid input and only trigger the fallback, whereas most such fields parse text.
  const feedOf = (cell: Cell): unknown => (ignored.has(cell) ? textOf(cell.stored) : cell.output);
  const fed = await passWith(given, feeding, feedOf);
  const unaided = dropped.length > 0 ? await passOver(given, withoutFields(root.input, dropped)) : undefined;
  const last = await passOver(given, root.input);

  const emptied = named.filter((cell) => isErased(cell.stored, cell.output));
  const units = emptied.length > 0 && (await passWith(given, emptied, ({ stored }) => unitOf(stored)));
  const hasNewInputs = given.leaves.some(
    (cell) =>
      isRead(cell) && cell.input !== undefined && cell.stored === undefined && cell.output === undefined,
  );
  const isWholeList = (cell: Cell): boolean =>
    isRead(cell) && !ignored.has(cell) && [cell.stored, cell.input, cell.output].every(isList);
  // Whether this write should store the schema's sorted or filtered form of every list, even of a list that
  // the update has not changed. It should in a migration, if the update changes one of those lists, or if a
  // derived field may get a new value. A derived field such as `first: list[0]` is computed from the sorted
  // list, so it would not match a list that stayed unsorted.
  const tidies =
    given.isMigration ||
    cells.some((cell) => isWholeList(cell) && !isUntouched(cell)) ||
    given.leaves.some(
      (cell) => !isRead(cell) && cell.output !== undefined && (given.isBlind || isAffected(cell)),
    );
  const isChangeHidden = given.isBlind || hasNewInputs;
  const mayRenew = given.isMigration || isChangeHidden;
  const coarse = new CoarseStamps(given);
  const followsLists = tidies && cells.some(isWholeList);
  return {
    /**
     * Whether the schema reads this part of the record as input, like `price`. If not, the schema computes
     * the part, like a `total`, or generates it, like an id.
     */
    isRead,
    isConverted,
    /** The update has added a field that the schema reads but does not store, such as a password. */
    hasNewInputs,
    /**
     * True if there is no way to see which fields the update affects. Normally that shows as a difference
     * between the schema's outputs for the stored and the new record. The comparison fails if the schema has
     * no output for the stored record, or if the update adds an input that is never stored, such as a
     * password.
     */
    isChangeHidden,
    /**
     * True if a field may need a new value although the update does not visibly affect it. That is so in a
     * migration, and when the effects of the update cannot be determined.
     */
    mayRenew,
    isWholeList,
    tidies,
    followsLists,
    coarse,
    /**
     * Whether the schema computes this part of the record from an input field that it then drops, as it may
     * compute `hash` from `password`. Keeping the stored `hash` would lose the new password.
     */
    consumes: ({ path, output }: Cell): boolean =>
      unaided !== undefined && !agrees(partAt(unaided, path), output, partAt(last, path)),
    isFed: fed !== undefined,
    settles: (cell: Cell): boolean =>
      fed !== undefined && fits(partAt(fed, cell.path), cell.output, partAt(last, cell.path)),
    /**
     * The stored values that the schema turns into 0, '' or the like by transforming them a second time. For
     * example, a schema that rounds grams to whole kilograms turns a stored 5 into 0.
     */
    erased: new Set(emptied.filter((cell) => !isSame(partAt(units, cell.path), unitOf(cell.stored)))),
    /**
     * The parts of the record that the schema reads, but where it accepts even an invalid value. That
     * indicates a fallback such as zod's `catch`, which replaces invalid input without an error.
     */
    ignored,
    overwritten,
    stamps: await given.stamps.among(mayRenew || followsLists ? alone.filter(hasSameType) : [], () =>
      passOver(given, root.input),
    ),
    lists: await tidiedLists(given, cells.filter(isWholeList), read, coarse, bare),
  };
}

async function verdictOn(cell: Cell, given: Case, facts: Facts): Promise<Verdict> {
  const { stored, output } = cell;
  if (facts.isWholeList(cell)) return verdictOnList(cell, given, facts);
  if (!isUntouched(cell) || isSame(output, stored)) return 'take';
  // Accept that the schema's output lacks this stored field, because nothing is lost. If the schema does not
  // declare the field, `update` restores it later. If the schema has read and then dropped the field, it is
  // an old form that is being converted, such as the old name of a renamed field.
  if (output === undefined && !facts.ignored.has(cell)) return 'take';
  if (isAffected(cell) || facts.consumes(cell)) return facts.settles(cell) ? 'take' : 'refuse';
  const follows = facts.followsLists && !facts.isRead(cell);
  if (!(facts.mayRenew || follows) || facts.erased.has(cell)) return 'keep';
  // The schema returns a different value here on every run, like a random id or the current time, so keep the
  // stored value. The exception is an update that gives a field that is never stored, such as a new password.
  // Its salted hash looks just as random as an id, and keeping the old hash would lose the new password. So
  // that write is refused, unless the value is a time.
  if (facts.stamps.has(cell))
    return facts.hasNewInputs && !facts.isRead(cell) && !(timeOf(output) > 0) ? 'refuse' : 'keep';
  if (!facts.mayRenew && (await facts.coarse.isRenewed(cell, false))) return 'keep';
  if (!given.isMigration && facts.isRead(cell) && (facts.ignored.has(cell) || !hasSameType(cell)))
    return 'keep';
  if (!hasSameType(cell)) return 'take';
  if (!facts.isConverted(cell) && !facts.settles(cell))
    return facts.isChangeHidden && !facts.isRead(cell) ? 'refuse' : 'keep';
  const fallsBack = facts.ignored.has(cell) && !facts.overwritten.has(cell);
  return fallsBack || (await facts.coarse.isRenewed(cell, facts.isChangeHidden)) ? 'refuse' : 'take';
}

function verdictOnList(cell: Cell, { isMigration }: Case, facts: Facts): Verdict {
  const isAlone = isUntouched(cell) && !isAffected(cell);
  if (isAlone && !facts.tidies) return 'keep';
  if (facts.lists.has(cell)) return 'take';
  const [old, items] = [itemsOf(cell.stored), itemsOf(cell.output)];
  if (!isAlone || old.length !== items.length) return 'refuse';
  // The schema reverses this list on every run. It has stored the input `[1, 2]` as `[2, 1]`, and its new
  // output is `[1, 2]` again. So keep the stored list.
  if (isSame(old.toReversed(), items) && !facts.settles(cell)) return 'keep';
  // An update keeps the stored list. A migration keeps it only if it is already in the schema's order, and is
  // refused otherwise. The schema may have scaled the numbers a second time, so compare only where they rise
  // and fall: a stored `[1, 3]` is in the order of the output `[100, 300]`, and `[3, 1]` is not.
  const stepAt = (all: unknown[], at: number): number => Math.sign(Number(all[at + 1]) - Number(all[at]));
  return !isMigration || old.slice(1).every((_, at) => stepAt(old, at) === stepAt(items, at))
    ? 'keep'
    : 'refuse';
}
