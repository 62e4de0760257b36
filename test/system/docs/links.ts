/** Finds and checks the links of Markdown files, in the repository or in an installed package. */
import { existsSync, readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { ROOT } from './blocks.ts';

export const withoutBlocks = (text: string): string => text.replace(/^```[\s\S]*?^```$/gm, '');

/** Follows GitHub's rules, which number a repeated heading. */
export function anchorsOf(text: string): Set<string> {
  const anchors = new Set<string>();
  for (const [, heading] of withoutBlocks(text).matchAll(/^#+ (.*)$/gm)) {
    const slug = heading!
      .toLowerCase()
      .replace(/[^\p{L}\d _-]/gu, '')
      .replaceAll(' ', '-');
    let anchor = slug;
    for (let n = 1; anchors.has(anchor); n++) anchor = `${slug}-${n}`;
    anchors.add(anchor);
  }
  return anchors;
}

/** Returns the targets, as paths from the root. */
export function linksOf(page: string, root = ROOT): string[] {
  const prose = withoutBlocks(readFileSync(join(root, page), 'utf8')).replace(/`[^`\n]*`/g, 'code');
  return [...prose.matchAll(/\]\((?!\w+:)([^)#]*)(#[^)]*)?\)/g)].map(
    ([, path, anchor = '']) => (path === '' ? page : posix.join(posix.dirname(page), path!)) + anchor,
  );
}

export function isBroken(target: string, root = ROOT): boolean {
  const [path, anchor] = target.split('#');
  const file = join(root, path!);
  return !existsSync(file) || (anchor !== undefined && !anchorsOf(readFileSync(file, 'utf8')).has(anchor));
}
