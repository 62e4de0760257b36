/**
 * Runs the programs and command lines from the manuals of earlier releases against this build. Never edit
 * the kept examples to suit a later release.
 *
 * Most pages do not change between releases. A page's programs or commands do not run again if one page of a
 * later release has them all, in their order. Without `--full`, today's manual counts too.
 */
// needs: etcdctl, nats-server, curl, jq, openssl, redis-server, grpcurl
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../support/binaries.ts';
import { killAll } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { type Block, blocksOf, PAGES } from '../system/docs/blocks.ts';
import { isProgram, PagePrograms } from '../system/docs/page_programs.ts';
import { runPage, skipUnlessPagesRun } from '../system/docs/page_shell.ts';
import { EXAMPLES } from './example_settings.ts';
import { FIXTURES_DIR, KEPT_RELEASES } from './kept_program.ts';

const IS_FULL = process.env['KVORUM_FULL'] === '1';
/** The line that closes a program's store comes before the end of an old example's `await using lock`. */
const NODE_FLAGS = ['--disable-warning=KVORUM_LOCK_KEPT'];
const binaries = requireBinaries([
  'etcdctl',
  'nats-server',
  'curl',
  'jq',
  'openssl',
  'redis-server',
  'grpcurl',
]);

/** Returns each program, and each command line without its comment. `runPage` ignores `npm install`. */
const stepsIn = (blocks: readonly Block[]): string[] =>
  blocks.flatMap((block) => {
    if (block.language !== 'sh') return isProgram(block) ? [block.text] : [];
    const lines = block.text.split('\n').map((line) => line.replace(/\s+# .*/, ''));
    return lines.filter((line) => !/^(npm install [^&;|]*)?$/.test(line));
  });

/** The steps of each page that has a test. That of today's README is a long file. */
const tested = PAGES.filter((page) => !IS_FULL && page !== 'README.md').map((page) =>
  stepsIn(blocksOf(page)),
);

/** Returns whether the blocks need a test, and notes that they get one. */
function claimTest(blocks: readonly Block[]): boolean {
  const wanted = stepsIn(blocks);
  const matched = (steps: readonly string[]): number =>
    steps.reduce((count, step) => (step === wanted[count] ? count + 1 : count), 0);
  if (tested.some((steps) => matched(steps) === wanted.length)) return false;
  tested.push(wanted);
  return true;
}

function byPage(blocks: readonly Block[]): [string, Block[]][] {
  const pages = new Set(blocks.map(({ page }) => page));
  return [...pages].map((page) => [page, blocks.filter((block) => block.page === page)]);
}

// The manual of 0.1.0 is not kept.
for (const release of KEPT_RELEASES.filter((one) => one !== '0.1.0').reverse()) {
  const examples = EXAMPLES[release];
  assert.ok(examples, `EXAMPLES has no row for ${release}`);
  const all: Block[] = JSON.parse(readFileSync(join(FIXTURES_DIR, release, 'examples.json'), 'utf8'));
  const namesOf = ({ page, line }: Block): string[] => [page, `${page}:${line}`];
  const runnable = all.filter((block) => !namesOf(block).some((name) => name in examples.notRun));
  const passed = { programs: 0, commands: 0 };
  let programs: Promise<PagePrograms> | undefined;

  for (const [page, blocks] of byPage(runnable.filter(isProgram))) {
    if (!claimTest(blocks)) passed.programs += blocks.length;
    else
      test(`runs the programs of ${page} of release ${release}`, async () => {
        programs ??= PagePrograms.start(binaries?.['nats-server']);
        await (await programs).run(blocks, NODE_FLAGS);
        passed.programs += blocks.length;
      });
  }
  test.after(async () => (await programs)?.stop());

  for (const [page, blocks] of byPage(runnable.filter((block) => !isProgram(block)))) {
    if (!claimTest(blocks)) passed.commands += blocks.length;
    else
      test(`runs the commands of ${page} of release ${release}`, async () => {
        await runPage(page, blocks, examples.settings[page]);
        passed.commands += blocks.length;
      });
  }

  test(`has run every example of release ${release} that has no reason not to`, () => {
    assert.equal(passed, { programs: examples.programs, commands: examples.commands });
    const names = new Set(all.flatMap(namesOf));
    const listed = Object.keys({ ...examples.notRun, ...examples.settings });
    assert.equal(
      listed.filter((name) => !names.has(name)),
      [],
    );
  });
}

test.after(killAll);

if (binaries !== undefined && !(await skipUnlessPagesRun())) test.run();
