/**
 * The exhaustive version of byte_flip.test.ts. Corrupts every byte of a tree's files, smallest file first,
 * until the time budget runs out.
 *
 * KVORUM_FLIP_MS: the time budget per tree.
 */

import * as assert from 'uvu/assert';
import { timeBudgetMs } from '../../support/budget.ts';
import { test } from '../../support/suite.ts';
import { spreadOrder } from './crash_harness.ts';
import { Workload } from './crash_workload.ts';
import { buildTreeImage, checkDamage, damagesOf } from './damage_harness.ts';
import { DISK_PORT_SUBJECTS, selectedSubjects } from './subjects_here.ts';
import type { TreeOptions, TreeSubject } from './tree_subject.ts';

const BUDGET_MS = timeBudgetMs(90_000, 'KVORUM_FLIP_MS');

/**
 * Run at least this many cases regardless of the time budget, so that a slow machine does not fail the test.
 */
const MIN_CASES = 200;

/** Small tables produce several blocks, levels and files to swap. */
const smallTableOptions = (subject: TreeSubject): TreeOptions => ({
  ...subject.smallOptions,
  tableSizeBytes: 3_000,
});

for (const subject of selectedSubjects(DISK_PORT_SUBJECTS)) {
  test(`${subject.name}: reports corruption or returns correct data when any byte is flipped`, async () => {
    const specimen = await buildTreeImage(subject, smallTableOptions(subject), new Workload(6, 6, 25));
    const files = [...specimen.files].sort(([, a], [, b]) => a.length - b.length);
    const until = performance.now() + BUDGET_MS;
    let played = 0;
    const leastOfFile = Math.ceil(MIN_CASES / files.length);
    for (const [i, [file, bytes]] of files.entries()) {
      // A file's unused share of the time budget goes to the larger files after it.
      const share = performance.now() + (until - performance.now()) / (files.length - i);
      const offsets = spreadOrder(bytes.length).map((at) => at - 1);
      const damages = damagesOf(specimen, file, offsets, 2);
      const flips = damages.filter(({ type }) => type === 'flip');
      const ordered = [...damages.filter(({ type }) => type !== 'flip'), ...flips];
      for (const [n, damage] of ordered.entries()) {
        if (n >= leastOfFile && performance.now() > share) break;
        await checkDamage(specimen, damage);
        played++;
      }
    }
    const bytes = files.reduce((sum, [, content]) => sum + content.length, 0);
    console.log(`${subject.name}: ${played} damages to ${bytes} B in ${files.length} files`);
    assert.ok(played > MIN_CASES / 2, `only ${played} damages`);
  });
}

test.run();
