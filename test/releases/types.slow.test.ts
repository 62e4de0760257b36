/**
 * Compiles the programs and the manual's examples of the previous release against this build's declarations.
 * Never edit them to suit a later release.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { ROOT } from '../system/docs/blocks.ts';
import { isProgram, moduleNameOf, prelude } from '../system/docs/page_programs.ts';
import { COMPILERS, compile } from './compilers.ts';
import { keptExamples } from './kept_examples.ts';
import { PREVIOUS_RELEASE } from './kept_program.ts';

/** The lines of JavaScript that the previous release's declarations reject too. */
const UNTYPED = Object.entries({
  // Nitro's globals.
  'docs/guide/adapters.md/kvorum.js': [6, 8],
}).flatMap(([file, lines]) => lines.map((line) => `${file}:${line}`));

const FOLDER = join(ROOT, 'test/releases/programs', PREVIOUS_RELEASE);
const programs = readdirSync(FOLDER)
  .filter((name) => /\.m[jt]s$/.test(name))
  .map((name): [string, string] => [name, readFileSync(join(FOLDER, name), 'utf8')]);
/** Each page has a folder. A block that names its file is whole, or continues an earlier block. */
const examples = new Map<string, string>();
for (const block of keptExamples().filter(isProgram)) {
  const { page, line, language, text } = block;
  const name = moduleNameOf(block);
  const path = `${page}/${name ?? `${line}.${language}`}`;
  examples.set(path, `${name === undefined ? prelude(text) : (examples.get(path) ?? '')}\n${text}`);
}
const files = [...programs, ...examples];

const filesLike = (name: RegExp) => Object.fromEntries(files.filter(([path]) => name.test(path)));

for (const compiler of COMPILERS) {
  test(`compiles the TypeScript of the previous release with ${compiler}`, () => {
    assert.equal(compile(compiler, filesLike(/ts$/), { declaration: true }), []);
  });

  test(`checks the JavaScript of the previous release with ${compiler}`, () => {
    const errors = compile(compiler, filesLike(/js$/), { allowJs: true, checkJs: true, strict: false });
    const lines = new Set(errors.map(({ file, line }) => `${file}:${line}`));
    assert.equal([...lines].sort(), UNTYPED.toSorted(), JSON.stringify(errors, undefined, 2));
  });
}

test.run();
