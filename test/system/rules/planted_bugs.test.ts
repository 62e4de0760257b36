/** Every planted bug (test/system/mutants/planted.ts) must still apply to the source. */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { PLANTED_BUGS } from '../mutants/planted.ts';
import { applyEdit, mutatedSource } from '../mutants/source_edit.ts';

for (const bug of PLANTED_BUGS) {
  test(`the mutation ${bug.name} still applies to the source code`, () => {
    const { code } = mutatedSource(bug);
    for (const { replace } of bug.edits) assert.ok(code.includes(replace));
  });
}

test('rejects a mutation when its file or its code is gone', () => {
  const bug = PLANTED_BUGS[0]!;
  assert.throws(() => mutatedSource({ ...bug, file: 'gone.ts' }), /applies to 0 files named gone\.ts/);
  const edits = [{ find: 'gone()', replace: '' }];
  assert.throws(() => mutatedSource({ ...bug, edits }), /\.ts: found 0 times, expected once: gone\(\)/);
});

const EDIT = { find: "send(to, 'a b')", replace: 'drop()' };

test('applies an edit when the code has other line breaks, comments and trailing commas', () => {
  const code = "f('//'); send(\n  to, // it's\n  /* why */ 'a b',\n); // send(to, 'a b')";
  assert.is(applyEdit(code, EDIT), "f('//'); drop(); // send(to, 'a b')");
});

test('rejects an edit when the code differs or occurs twice', () => {
  for (const code of ["resend(to, 'a b')", "send(to, 'ab')", `/* ${EDIT.find} */`, `"${EDIT.find}"`])
    assert.throws(() => applyEdit(code, EDIT), /found 0 times/, code);
  assert.throws(() => applyEdit(`${EDIT.find}; ${EDIT.find}`, EDIT), /found 2 times/);
});

test.run();
