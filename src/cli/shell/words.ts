/**
 * Splits a line of the shell into words, with the quoting of a POSIX shell and none of its expansions.
 *
 *     line  := (blank | word)* ('#' COMMENT)?
 *     word  := (CHARACTER | '\' CHARACTER | "'" TEXT "'" | '"' (CHARACTER | '\' ["\$`])* '"')+
 *
 * A backslash before a line end removes both, except in single quotes. A tuple is a word as it is printed.
 */
import { tupleWordAt } from '../../client/requests/tuple_syntax.ts';

export interface Words {
  readonly words: readonly string[];
  /** Where the last word begins, if the text ends within it. */
  readonly lastWordAt: number | undefined;
  /** Whether the text ends within quotes or in a backslash, and so goes on in the next line. */
  readonly isOpen: boolean;
  /** The first unquoted character with which a POSIX shell would redirect or join commands. */
  readonly operator: string | undefined;
  /** Whether a word is JSON without quotes around it, and so loses those within it. */
  readonly hasBareJson: boolean;
}

export function splitLine(text: string): Words {
  const words: string[] = [];
  let lastWordAt: number | undefined;
  let operator: string | undefined;
  let hasBareJson = false;
  let quote = '';
  let at = 0;
  const append = (characters: string, from = at): void => {
    if (lastWordAt === undefined) words.push('');
    lastWordAt ??= from;
    words[words.length - 1] += characters;
  };
  for (; at < text.length; at++) {
    const character = text[at]!;
    const tuple = character === '[' && lastWordAt === undefined ? tupleWordAt(text, at) : undefined;
    if (tuple !== undefined) {
      append(tuple);
      at += tuple.length - 1;
    } else if (character === '\\' && quote !== "'") {
      const next = text[++at];
      if (next === undefined || next === '\n') continue;
      append(quote === '' || '"\\$`'.includes(next) ? next : `\\${next}`, at - 1);
    } else if (character === quote) quote = '';
    else if (quote !== '') append(character);
    else if (character === '"' || character === "'") {
      quote = character;
      hasBareJson ||= quote === '"' && lastWordAt !== undefined && '{['.includes(text[lastWordAt]!);
      append('');
    } else if (' \t\n'.includes(character)) lastWordAt = undefined;
    else if (character === '#' && lastWordAt === undefined) break;
    else {
      if ('|&;<>'.includes(character)) operator ??= character;
      append(character);
    }
  }
  return { words, lastWordAt, operator, hasBareJson, isOpen: quote !== '' || at > text.length };
}
