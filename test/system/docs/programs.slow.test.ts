/** Runs every program in the documentation. */
// needs: nats-server
import { requireBinaries } from '../../support/binaries.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { blocksOf, PAGES } from './blocks.ts';
import { isProgram, PagePrograms } from './page_programs.ts';

/** How many of a page's first programs run here, if other tests cover the rest. */
const PROGRAM_COUNTS: Readonly<Record<string, number>> = {
  // system/docs/readme.slow.test.ts
  'README.md': 0,
  // api/nats/protocol_page.slow.test.ts
  'docs/reference/nats.md': 0,
};

const binaries = requireBinaries(['nats-server']);
let programs: PagePrograms;

test.before(async () => {
  programs = await PagePrograms.start(binaries?.['nats-server']);
});

for (const page of PAGES) {
  const blocks = blocksOf(page).filter(isProgram).slice(0, PROGRAM_COUNTS[page]);
  if (blocks.length === 0 || (page === 'docs/operations/nats.md' && binaries === undefined)) continue;
  test(`runs the programs of ${page}`, () => programs.run(blocks));
}

test.after(async () => {
  await programs.stop();
  await killAll();
});

test.run();
