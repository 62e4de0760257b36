/**
 * Decides for each cell (cells.ts) of a changed record whether to take the schema's output, keep the stored
 * value, or refuse the write.
 *
 * Only "disturbed" cells need a decision: those that the schema changes when it runs on the stored record.
 * The main test for them is to feed the schema's output for those cells back in as input. A cell "settles" if
 * it then comes out the same. Trimmed text settles. A price that is multiplied by 100 on every pass does not,
 * nor does a total that is derived from that price.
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
  // `settles` detects a value that is transformed twice by feeding the schema its own output. But a fallback,
  // a value rounded to 0, or a sorted or filtered list comes out the same on every further run. A value
  // derived from one of those then passes that test although it may be wrong.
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
  // These fields accept any value, as if they had a fallback (`catch`). But if a field's own schema leaves
  // the stored value unchanged, no fallback has replaced it: a transform of an enclosing object has.
  const overwritten = new Set<Cell>();
  for (const cell of ignored)
    if (await passesUnchanged(given.schema, cell.path, cell.stored)) overwritten.add(cell);
  const feeding = alone.filter((cell) => ignored.has(cell) || (hasSameType(cell) && !isConverted(cell)));
  // The next run feeds the schema its own output, to see what changes again. A field with a fallback
  // (`catch`) gets its stored value as text instead: only a valid input avoids the fallback, and most parse
  // text.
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
  // Whether lists that the update has not changed are stored as the schema sorts or filters them. The schema
  // derives other values from the sorted or filtered lists, so both must change together or not at all.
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
     * Whether the schema reads this part as input. If not, it derives the part, or generates it like an id.
     */
    isRead,
    isConverted,
    /** The update has added a field that the schema reads but does not store, such as a password. */
    hasNewInputs,
    /**
     * Comparing the schema's outputs for the stored and the new record cannot show what the update affects:
     * the schema has no output for the stored record, or the update adds an input that is never stored.
     */
    isChangeHidden,
    /** A part of the record may need a new value even if the update does not seem to affect it. */
    mayRenew,
    isWholeList,
    tidies,
    followsLists,
    coarse,
    /**
     * Whether the cell's output depends on an input field that the schema drops. Keeping the stored value
     * would lose the effect of that field.
     */
    consumes: ({ path, output }: Cell): boolean =>
      unaided !== undefined && !agrees(partAt(unaided, path), output, partAt(last, path)),
    isFed: fed !== undefined,
    settles: (cell: Cell): boolean =>
      fed !== undefined && fits(partAt(fed, cell.path), cell.output, partAt(last, cell.path)),
    /**
     * The parts that a second transform has reduced to nothing, as when 5 is divided by 1,000 and rounded.
     */
    erased: new Set(emptied.filter((cell) => !isSame(partAt(units, cell.path), unitOf(cell.stored)))),
    /**
     * The cells that the schema reads but never rejects, which indicates a fallback such as zod's `catch`.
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
  // The schema strips this field. Either it does not declare the field, which `update` then restores, or it
  // reads and drops the field for the first time, as with the old name of a renamed field.
  if (output === undefined && !facts.ignored.has(cell)) return 'take';
  if (isAffected(cell) || facts.consumes(cell)) return facts.settles(cell) ? 'take' : 'refuse';
  const follows = facts.followsLists && !facts.isRead(cell);
  if (!(facts.mayRenew || follows) || facts.erased.has(cell)) return 'keep';
  // A value that differs on every run of the schema keeps its stored value, so that a random id stays. But
  // the salted hash of a password looks just as random, and must not stay if the update has given a new
  // password. So that case is refused.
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
  // The schema reverses the list on every pass, so taking its output would undo the stored reversal.
  if (isSame(old.toReversed(), items) && !facts.settles(cell)) return 'keep';
  // A migration must not leave unsorted a list that the schema sorts. If the stored numbers rise and fall as
  // those of the output do, they are in order already, even if the output has scaled them a second time.
  const stepAt = (all: unknown[], at: number): number => Math.sign(Number(all[at + 1]) - Number(all[at]));
  return !isMigration || old.slice(1).every((_, at) => stepAt(old, at) === stepAt(items, at))
    ? 'keep'
    : 'refuse';
}
