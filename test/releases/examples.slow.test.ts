/**
 * Runs the programs and command lines of the previous release's manual against this build. Never edit the
 * kept examples: list a break in intended_breaks.ts.
 */
// needs: etcdctl, nats-server, curl, jq, openssl, redis-server, grpcurl
import * as assert from 'uvu/assert';
import { requireBinaries } from '../support/binaries.ts';
import { killAll } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import type { Block } from '../system/docs/blocks.ts';
import { isProgram, PagePrograms } from '../system/docs/page_programs.ts';
import { runPage, skipUnlessPagesRun } from '../system/docs/page_shell.ts';
import { RUNNABLE, SETTINGS } from './example_settings.ts';
import { keptExamples } from './kept_examples.ts';

const binaries = requireBinaries([
  'etcdctl',
  'nats-server',
  'curl',
  'jq',
  'openssl',
  'redis-server',
  'grpcurl',
]);

function byPage(blocks: readonly Block[]): [string, Block[]][] {
  const pages = new Set(blocks.map(({ page }) => page));
  return [...pages].map((page) => [page, blocks.filter((block) => block.page === page)]);
}

const examples = keptExamples();
const [programs, commands] = [examples.filter(isProgram), examples.filter((block) => !isProgram(block))];
let runner: Promise<PagePrograms> | undefined;

test('runs every example that has no reason not to', () => {
  assert.equal({ programs: programs.length, commands: commands.length }, RUNNABLE);
});

for (const [page, blocks] of byPage(programs))
  test(`runs the programs of ${page}`, async () => {
    runner ??= PagePrograms.start(binaries?.['nats-server']);
    await (await runner).run(blocks);
  });

for (const [page, blocks] of byPage(commands))
  test(`runs the commands of ${page}`, () => runPage(page, blocks, SETTINGS[page]));

test.after(async () => (await runner)?.stop());
test.after(killAll);

if (binaries !== undefined && !(await skipUnlessPagesRun())) test.run();
