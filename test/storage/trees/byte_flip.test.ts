/**
 * Corrupts a tree's files with bit flips, truncation, trailing garbage and swapped blocks and files. Every
 * read must return the correct data or throw CORRUPT, and the offline checker must detect every case. This
 * test samples each section of each file; byte_flip.slow.test.ts covers all bytes.
 *
 * KVORUM_FLIPS: the number of bytes to flip per file.
 */

import * as assert from 'uvu/assert';
import { scaledBudget } from '../../support/budget.ts';
import { test } from '../../support/suite.ts';
import { Workload } from './crash_workload.ts';
import { buildTreeImage, checkDamage, damagesOf, sampleOffsets } from './damage_harness.ts';
import { DISK_PORT_SUBJECTS, selectedSubjects } from './subjects_here.ts';
import { TABLES_TREE } from './tables_subject.ts';
import type { TreeOptions, TreeSubject } from './tree_subject.ts';

const FLIPS = Number(process.env['KVORUM_FLIPS'] ?? scaledBudget(60));
const MAX_FILES = 4;

/** Small tables produce several blocks, levels and files to swap. */
const smallTableOptions = (subject: TreeSubject): TreeOptions => ({
  ...subject.smallOptions,
  tableSizeBytes: 3_000,
});

for (const subject of selectedSubjects(DISK_PORT_SUBJECTS)) {
  test(`${subject.name}: reports corruption or returns correct data when files are corrupted`, async () => {
    const specimen = await buildTreeImage(subject, smallTableOptions(subject), new Workload(4, 9, 40));
    const kinds = new Map<string, string[]>();
    for (const file of specimen.files.keys()) {
      const kind = subject.kindOf(file);
      kinds.set(kind, [...(kinds.get(kind) ?? []), file]);
    }
    let told = 0;
    for (const files of kinds.values()) {
      const chosenFiles = files.slice(0, MAX_FILES);
      for (const file of chosenFiles) {
        const bytes = specimen.files.get(file)!;
        const offsets = sampleOffsets(bytes, subject.sections(file, bytes), FLIPS / chosenFiles.length);
        for (const damage of damagesOf(specimen, file, offsets, 1)) {
          const outcome = await checkDamage(specimen, damage);
          if (outcome.refused || outcome.told > 0) told++;
        }
      }
    }
    assert.ok(told > 0, 'no damage was met at all');
  });
}

test('the corruption test catches an LSM tree that ignores checksums', async () => {
  // This subject's offline checker never reports corruption, so the harness must fail.
  const blind: TreeSubject = { ...TABLES_TREE, check: async () => [] };
  const specimen = await buildTreeImage(blind, {}, new Workload(4, 5, 40));
  const [file] = specimen.files.keys();
  await checkDamage(specimen, { type: 'flip', file: file!, offset: 100, mask: 1 }).then(
    () => assert.unreachable('the checker saw nothing'),
    (error: Error) => assert.match(error.message, 'does not see it'),
  );
});

test.run();
