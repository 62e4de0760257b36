/**
 * Compiles the programs and the manuals' examples of earlier releases against this build's declarations.
 * Never edit them to suit a later release.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { type Block, ROOT } from '../system/docs/blocks.ts';
import { isProgram, moduleNameOf, prelude } from '../system/docs/page_programs.ts';
import { COMPILERS, compile } from './compilers.ts';
import { EXAMPLES } from './example_settings.ts';
import { FIXTURES_DIR, KEPT_RELEASES } from './kept_program.ts';

/** The lines of JavaScript that lack annotations, and that earlier declarations reject too. */
const UNTYPED = Object.entries({
  '0.1.0/program.mjs': [137, 140],
  '0.2.0/program.mjs': [73],
  '0.3.0/program.mjs': [81, 95, 97, 98, 102],
  '0.4.0/program.mjs': [38, 41, 43],
  // Nitro's globals.
  '0.5.0/docs/guide/adapters.md.87.js': [6, 8],
  '0.6.0/docs/guide/adapters.md.76.js': [6, 8],
  '0.7.0/docs/guide/adapters.md.76.js': [6, 8],
  // Imports the block before it, which has another name here.
  '0.6.0/docs/guide/transports.md.91.js': [5],
  '0.7.0/docs/guide/transports.md.91.js': [5],
}).flatMap(([file, lines]) => lines.map((line) => `${file}:${line}`));

function programsOf(release: string): [string, string][] {
  const folder = join(ROOT, 'test/releases/programs', release);
  return readdirSync(folder)
    .filter((name) => /\.m[jt]s$/.test(name))
    .map((name) => [`${release}/${name}`, readFileSync(join(folder, name), 'utf8')]);
}

function examplesOf(release: string): [string, string][] {
  // The manual of 0.1.0 is not kept.
  if (release === '0.1.0') return [];
  const { notRun, programs } = EXAMPLES[release]!;
  const all: Block[] = JSON.parse(readFileSync(join(FIXTURES_DIR, release, 'examples.json'), 'utf8'));
  const whole = all.filter(
    (block) => isProgram(block) && !(block.page in notRun || `${block.page}:${block.line}` in notRun),
  );
  assert.is(whole.length, programs);
  return whole.map((block) => [
    `${release}/${block.page}.${block.line}.${moduleNameOf(block) === undefined ? block.language : 'js'}`,
    `${prelude(block.text)}\n${block.text}`,
  ]);
}

const files = KEPT_RELEASES.flatMap((release) => [...programsOf(release), ...examplesOf(release)]);

const filesLike = (name: RegExp) => Object.fromEntries(files.filter(([path]) => name.test(path)));

for (const compiler of COMPILERS) {
  test(`compiles the TypeScript of every release with ${compiler}`, () => {
    assert.equal(compile(compiler, filesLike(/ts$/), { declaration: true }), []);
  });

  test(`checks the JavaScript of every release with ${compiler}`, () => {
    const errors = compile(compiler, filesLike(/js$/), { allowJs: true, checkJs: true, strict: false });
    const lines = new Set(errors.map(({ file, line }) => `${file}:${line}`));
    assert.equal([...lines].sort(), UNTYPED.toSorted(), JSON.stringify(errors, undefined, 2));
  });
}

test.run();
