/**
 * Applies a planted bug to the TypeScript source. Code is compared token by token, so white space, comments
 * and trailing commas do not matter. A file is found by its name, so its folder does not matter either.
 *
 * Invariant: an edit that does not match exactly once is an error, so the table cannot go stale unnoticed.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { messageOf } from '../../../src/foundation/errors.ts';
import type { Edit, PlantedBug } from './planted.ts';

const ROOT = fileURLToPath(new URL('../../../..', import.meta.url));
const SOURCES = readdirSync(join(ROOT, 'src'), { recursive: true, encoding: 'utf8' });
/** A comment (group 1), a string, a word, or any other character. */
const TOKEN = /(\/\/.*|\/\*[\s\S]*?\*\/)|(['"`])(?:\\.|(?!\2)[^\\\n])*\2|[\w$#]+|\S/g;

function tokensOf(code: string): RegExpExecArray[] {
  return [...code.matchAll(TOKEN)]
    .filter(([, comment]) => comment === undefined)
    .filter(([text], at, all) => text !== ',' || !/^[)\]}]/.test(all[at + 1]?.[0] ?? ''));
}

/** @throws Error unless `find` occurs exactly once */
export function applyEdit(code: string, { find, replace }: Edit): string {
  const [tokens, wanted] = [tokensOf(code), tokensOf(find)];
  const starts = [...tokens.keys()].filter((at) => wanted.every(([text], i) => tokens[at + i]?.[0] === text));
  if (starts.length !== 1) throw new Error(`found ${starts.length} times, expected once: ${find}`);
  const [first, last] = [tokens[starts[0]!]!, tokens[starts[0]! + wanted.length - 1]!];
  return code.slice(0, first.index) + replace + code.slice(last.index + last[0].length);
}

export interface MutatedSource {
  /** Relative to the project's root. */
  readonly path: string;
  readonly code: string;
}

/** @throws Error naming the bug, unless its edits apply to exactly one file of its name */
export function mutatedSource({ name, file, edits }: PlantedBug): MutatedSource {
  const mutated: MutatedSource[] = [];
  let problems = '';
  for (const path of SOURCES.filter((one) => basename(one) === file).map((one) => join('src', one))) {
    try {
      mutated.push({ path, code: edits.reduce(applyEdit, readFileSync(join(ROOT, path), 'utf8')) });
    } catch (error) {
      problems += `\n${path}: ${messageOf(error)}`;
    }
  }
  if (mutated.length === 1) return mutated[0]!;
  throw new Error(`${name} applies to ${mutated.length} files named ${file}, expected one${problems}`);
}
