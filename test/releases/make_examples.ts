/**
 * Extracts the programs and command lines from a release's README and manual, which examples.slow.test.ts
 * runs in all later releases. The manual's API reference holds the `@example` comments. Run it once per
 * release, in a clone that has the release's commit:
 *
 *     node build/test/releases/make_examples.js COMMIT test/releases/kept/VERSION
 */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { blocksIn, ROOT } from '../system/docs/blocks.ts';

const [commit, out] = process.argv.slice(2);
if (commit === undefined || out === undefined) throw new Error('usage: make_examples.js COMMIT OUT');

const git = (...words: string[]): string => execFileSync('git', words, { cwd: ROOT, encoding: 'utf8' });

const blocks = git('ls-tree', '-r', '--name-only', commit, 'README.md', 'docs')
  .split('\n')
  .filter((page) => page.endsWith('.md') && !/\/(formats|decisions)\//.test(page))
  .flatMap((page) => blocksIn(page, git('show', `${commit}:${page}`)))
  .filter(({ language }) => ['js', 'ts', 'sh'].includes(language));
writeFileSync(join(out, 'examples.json'), `${JSON.stringify(blocks, undefined, 2)}\n`);
console.log(`${blocks.length} examples`);
