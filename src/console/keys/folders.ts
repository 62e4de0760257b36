/** What the Keys view needs to know about the folders of its tree. */
import { STRING_BREAK, STRING_TAG } from '../../foundation/encoding/tuple_layout.ts';
import { type Key, keyOfText, tupleParts } from '../bytes.ts';

/** Returns the delimiter that comes first in most of the keys. A dot counts only if nothing else does. */
export function guessDelimiter(keys: readonly Key[]): string {
  const texts = keys.filter((key) => tupleParts(key) === undefined);
  const firsts = texts.map((key) => /[/:|]/.exec(key)?.[0]);
  const share = (delimiter: string): number => firsts.filter((first) => first === delimiter).length;
  const best = ['/', ':', '|'].sort((a, b) => share(b) - share(a))[0]!;
  const isDotted = 2 * texts.filter((key) => /\..*\./.test(key)).length > texts.length;
  return share(best) === 0 && isDotted ? '.' : best;
}

/** Returns the folder in which the tree shows a key, or '' at the top. */
export function folderOf(key: Key, delimiter: string): Key {
  const parts = tupleParts(key);
  if (parts !== undefined) return key.slice(0, parts.at(-2)?.end ?? 0);
  const bytes = keyOfText(delimiter);
  const at = bytes === '' ? -1 : key.lastIndexOf(bytes);
  return at < 0 ? '' : key.slice(0, at + bytes.length);
}

/** Matches `[layer, name, section]`, with `layer` as a group. A view puts its prefix before it. */
const sectionOf = (layer: string, sections: string): string =>
  `${STRING_TAG}(${layer})${STRING_BREAK}[^\\0]+${STRING_BREAK}(?:${sections})\\0`;
/** The first match counts, because an id may look like a section. */
const SECTION = new RegExp(
  [
    sectionOf('queue', '[^\\0]+'),
    sectionOf('log', 'consumer|count|entry|head|lock|rules|trim'),
    sectionOf('collection', 'backfill|index|indexes|migration|pending|(?<records>record)'),
  ].join('|'),
);

/**
 * Returns the layer that needs this key or folder, which the console then does not delete: a job would lose
 * its payload, a reader its entries, or a find its records. A record may go, as the node keeps its indexes.
 */
export function layerNeeding(key: Key): string | undefined {
  const match = SECTION.exec(key);
  return match?.groups?.['records'] ? undefined : match?.slice(1).find(Boolean);
}

/** Returns the prefix of the values that are like this key's: its collection's records, or its folder. */
export function siblingsOf(key: Key, delimiter: string): Key {
  const match = SECTION.exec(key);
  return match?.groups?.['records'] ? key.slice(0, match.index + match[0].length) : folderOf(key, delimiter);
}
