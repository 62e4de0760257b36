/** Every planted bug (test/mutants/planted.ts) must still apply to the compiled code. */
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { mutatedSource } from '../mutants/plant.ts';
import { PLANTED_BUGS } from '../mutants/planted.ts';
import { test } from '../suite.ts';

const build = fileURLToPath(new URL('../..', import.meta.url));

for (const bug of PLANTED_BUGS) {
  test(`the mutation ${bug.name} still applies to the source code`, async () => {
    const text = await mutatedSource(build, bug);
    for (const { replace } of bug.edits) assert.ok(text.includes(replace));
  });
}

test('rejects a mutation whose source file no longer exists', async () => {
  const moved = { ...PLANTED_BUGS[0]!, file: 'src/moved.js' };
  assert.match(await mutatedSource(build, moved).catch(String), 'src/moved.ts does not exist');
});

test.run();
