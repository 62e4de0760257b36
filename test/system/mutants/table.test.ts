/** Checks the table of planted bugs, and that a bug is planted in a copy and not in the build. */
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { ModuleGraph, mutatedModule, removeMutant } from './plant.ts';
import { PLANTED_BUGS } from './planted.ts';

const build = join(dirname(fileURLToPath(import.meta.url)), '..', '..', '..');

test('every planted bug has a unique name and a reason', () => {
  assert.is(new Set(PLANTED_BUGS.map(({ name }) => name)).size, PLANTED_BUGS.length);
  for (const { what, by, edits } of PLANTED_BUGS)
    assert.ok(what.length > 40 && by.length > 0 && edits.length > 0);
});

test('every planted bug compiles, and changes its module', async () => {
  for (const bug of PLANTED_BUGS) {
    const { find } = bug.edits[0]!;
    const unchanged = await mutatedModule({ ...bug, edits: [{ find, replace: find }] });
    assert.ok((await mutatedModule(bug)).text !== unchanged.text, bug.name);
  }
});

test('a mutant build copies only the mutated file and its importers, and shares the rest', async () => {
  const bug = PLANTED_BUGS.find(({ name }) => name === 'retry-applied-twice')!;
  const copy = await (await ModuleGraph.read(build)).plant({ ...bug, name: 'a-test-of-the-table' });
  try {
    const load = (root: string, file: string): Promise<Record<string, unknown>> =>
      import(pathToFileURL(join(root, file)).href);
    const machine = 'src/kv/state_machine.js';
    assert.is.not((await load(copy, machine))['StateMachine'], (await load(build, machine))['StateMachine']);
    assert.ok(existsSync(join(copy, 'test/sim/harness/run.js')));
    assert.not(existsSync(join(copy, 'src/foundation/errors.js')));
    assert.not(existsSync(join(copy, 'src/storage/engine/engine.js')));
  } finally {
    await removeMutant(copy);
  }
});

test.run();
