/** What the Keys view needs to know about the folders of its tree. */
import { STRING_TAG, stringParts } from '../../foundation/tuple_layout.ts';
import { type Key, tupleParts } from '../bytes.ts';

/** Returns the delimiter that comes first in most of the keys. A dot counts only if nothing else does. */
export function guessDelimiter(keys: readonly Key[]): string {
  const texts = keys.filter((key) => tupleParts(key) === undefined);
  const firsts = texts.map((key) => /[/:|]/.exec(key)?.[0]);
  const share = (delimiter: string): number => firsts.filter((first) => first === delimiter).length;
  const best = ['/', ':', '|'].sort((a, b) => share(b) - share(a))[0]!;
  const isDotted = 2 * texts.filter((key) => /\..*\./.test(key)).length > texts.length;
  return share(best) === 0 && isDotted ? '.' : best;
}

/** Deleting a section of a queue would leave jobs without their payloads, or payloads without jobs. */
export function isPartOfQueue(prefix: Key): boolean {
  const at = prefix.indexOf(stringParts(['queue']) + STRING_TAG);
  return at >= 0 && (tupleParts(prefix.slice(at))?.length ?? 0) > 2;
}
