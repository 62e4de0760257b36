/**
 * Decides what `update` and `migrate` store when the schema's output differs from the function's result.
 *
 * One more run, on the stored record, shows the cause. A total that the schema derives comes out as it is
 * stored. A value that it converts again or replaces by a fallback does not, nor does an unknown field.
 *
 * Invariant: a stored value is lost only if the function drops it, if it follows from the function's change,
 * or if a migration finds it in a field that no schema knows.
 */
import { atPlacesOf, matcherOf, type Part, partsWithin, placeOf, withParts } from './record_parts.ts';
import { type Effects, effectsOf } from './schema_effects.ts';
import type { Steps } from './schema_steps.ts';
import type { SchemaIssue, SchemaResult } from './types.ts';

export interface Revision extends Steps {
  readonly hasStored: boolean;
  readonly isMigration: boolean;
  /** Whether `put` runs another schema, which may store this field. */
  mayBePut(part: Part): boolean;
  /** Whether the definition of the schema has this field. */
  isNamed(part: Part): boolean;
  /** Undefined for a new record. */
  readonly record: unknown;
  /** The schema's result for `record`. */
  readonly again: SchemaResult<unknown>;
  /** The schema's output for the function's result. */
  readonly output: unknown;
  readonly effects: Effects;
}

const REPLACED =
  'would replace the stored value, as a fallback does: if the schema derives this field, omit it in the function, and otherwise return a value that the schema keeps';
const CONVERTED = 'the schema would convert a number that may be in its stored form already';
const REARRANGED = 'the schema would rearrange the stored list';
const RENAMED = 'the schema may have renamed or converted this stored field';
const REMOVED =
  'a transform or a fallback of the schema may have stripped this field: to remove it, omit it in the function';
const UNLISTED =
  'the option stored lacks this field, which put may store: add it there, or omit it in the function to remove it';
const UNPLACED =
  'is unknown to the schema, which rearranges its list or changes several items: add it to the schema, or change one item at a time';
const EDITED = 'is unknown to the schema, so the function cannot change it: add it to the schema';
const UNDONE = 'the schema undoes this change, perhaps for a field that it strips: omit that field';

export function revised(revision: Revision): SchemaResult<unknown> {
  const { hasStored, isMigration, mayTransform, hasFallback, record, again, output, effects } = revision;
  const stored = partsWithin(record);
  // A record that the schema rejects shows nothing, so each of its parts is in doubt.
  const own: Record<keyof Effects, Part[]> = again.issues
    ? { added: [], stripped: stored, replaced: stored, rearranged: [] }
    : effectsOf(record, again.value);
  const unknown = effects.stripped.filter(matcherOf(own.stripped));
  const isStillThere = matcherOf(effects.stripped);
  const gone = own.stripped.filter((part) => !isStillThere(part));

  const issues: SchemaIssue[] = [];
  const refuse = (parts: readonly Part[], message: string): void => {
    if (issues.length === 0) for (const { path } of parts) issues.push({ path, message });
  };
  // The function may have moved a value to another field.
  const [isReplacedPlace, isMoved] = [atPlacesOf(own.replaced), matcherOf(gone, () => '')];
  refuse(
    effects.replaced.filter((part) => isReplacedPlace(part) || isMoved(part)),
    `${hasStored ? 'the option stored' : 'the schema'} ${REPLACED}`,
  );
  if (!hasStored) {
    // A stored 0 or a missing field hides the conversion of a unit.
    const isStored = matcherOf(stored, placeOf);
    const numbers = effects.replaced.filter(({ value, by }) => isNumber(value) && isNumber(by));
    refuse(
      numbers.filter((part) => !isStored(part)),
      CONVERTED,
    );
    refuse(effects.rearranged.filter(atPlacesOf(own.rearranged)), REARRANGED);
    const parentOf = ({ path }: Part): string => placeOf({ path: path.slice(0, -1) });
    // A value that the schema does not reproduce may derive from a field that it has renamed.
    const isInDoubt = own.replaced.length > 0;
    if (mayTransform) refuse(isInDoubt ? unknown : unknown.filter(matcherOf(own.added, parentOf)), RENAMED);
  }
  if (unknown.length > 0 && !again.issues) {
    const isAsBefore = matcherOf(partsWithin(again.value), ({ path }) => path.join('\0'));
    const isPassedOn = matcherOf(stored, placeOf);
    refuse(
      effects.replaced.filter((part) => !isPassedOn(part) && isAsBefore({ ...part, value: part.by })),
      UNDONE,
    );
  }
  if (isMigration) {
    if (hasFallback || (mayTransform && !hasStored)) refuse(unknown, REMOVED);
    // The fields of an item that the schema filters out look stripped too.
    const isErasedPlace = atPlacesOf(own.stripped);
    refuse(
      effects.stripped.filter(
        (part) => revision.mayBePut(part) && (isErasedPlace(part) || !revision.isNamed(part)),
      ),
      UNLISTED,
    );
    return issues.length > 0 ? { issues } : { value: output };
  }
  const [kept, isEditedPlace] = [new Set(unknown), atPlacesOf(gone)];
  const edited = effects.stripped.filter((part) => !kept.has(part) && isEditedPlace(part));
  refuse(
    [...unknown, ...edited].filter(({ isPlaced }) => !isPlaced),
    UNPLACED,
  );
  refuse(edited, EDITED);
  refuse(
    effects.stripped.filter((part) => !kept.has(part) && revision.mayBePut(part) && !revision.isNamed(part)),
    UNLISTED,
  );
  if (issues.length > 0) return { issues };
  return { value: unknown.length > 0 ? withParts(output, unknown) : output };
}

const isNumber = (value: unknown): boolean => typeof value === 'number' || typeof value === 'bigint';
