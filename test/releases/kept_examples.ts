/** Reads the previous release's examples (make_examples.ts), and takes the changelog's steps. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import type { Block } from '../system/docs/blocks.ts';
import { NOT_RUN, SETTINGS } from './example_settings.ts';
import { INTENDED_BREAKS } from './intended_breaks.ts';
import { FIXTURES_DIR, PREVIOUS_RELEASE } from './kept_program.ts';

const namesOf = ({ page, line }: Block): string[] => [page, `${page}:${line}`];

/** Returns the examples that must run. Fails if a break or a setting matches no example. */
export function keptExamples(): Block[] {
  const all: Block[] = JSON.parse(
    readFileSync(join(FIXTURES_DIR, PREVIOUS_RELEASE, 'examples.json'), 'utf8'),
  );
  const names = new Set(all.flatMap(namesOf));
  for (const name of Object.keys({ ...NOT_RUN, ...SETTINGS }))
    assert.ok(names.has(name), `no example ${name}`);
  let blocks = all.filter((block) => !namesOf(block).some((name) => name in NOT_RUN));
  for (const [page, before, after] of INTENDED_BREAKS.flatMap(({ steps }) => steps)) {
    const isBroken = (block: Block): boolean => block.page === page && block.text.includes(before);
    assert.ok(blocks.some(isBroken), `no example of ${page} has ${before}`);
    blocks = blocks.map((block) =>
      isBroken(block) ? { ...block, text: block.text.replaceAll(before, after) } : block,
    );
  }
  return blocks;
}
