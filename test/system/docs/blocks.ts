/** Extracts the code blocks of the documentation verbatim. */
import { readdirSync, readFileSync } from 'node:fs';
import { join, sep } from 'node:path';
import { fileURLToPath } from 'node:url';

export const ROOT = fileURLToPath(new URL('../../../../', import.meta.url));

export interface Block {
  /** The path of the page, such as `docs/guide/leases_and_locks.md`. */
  readonly page: string;
  /** `sh`, `ts`, ... */
  readonly language: string;
  readonly text: string;
  readonly line: number;
}

/** Lists everything below a folder of the project, by its path from the root with `/` on every system. */
export const pathsBelow = (folder: string): string[] =>
  readdirSync(join(ROOT, folder), { recursive: true, encoding: 'utf8' }).map(
    (name) => `${folder}/${name.replaceAll(sep, '/')}`,
  );

/** The user-facing pages. Format specifications and design decisions have no runnable blocks. */
export const PAGES: readonly string[] = [
  'README.md',
  ...pathsBelow('docs')
    .sort()
    .filter((name) => name.endsWith('.md') && !/^docs\/internals\/(formats|decisions)\//.test(name)),
];

export const textOf = (page: string): string => readFileSync(join(ROOT, page), 'utf8');

export const blocksOf = (page: string): Block[] => blocksIn(page, textOf(page));

export function blocksIn(page: string, text: string): Block[] {
  return [...text.matchAll(/^```(\w*)\n([\s\S]*?)^```$/gm)].map((match) => ({
    page,
    language: match[1]!,
    text: match[2]!,
    line: text.slice(0, match.index).split('\n').length,
  }));
}
