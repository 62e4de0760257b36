/** Tests the shell's quoting against a POSIX shell, and which lines its history keeps. */
import { execFileSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import { isRecallable } from '../../../src/cli/shell/history.ts';
import { splitLine } from '../../../src/cli/shell/words.ts';
import { skipOnWindows } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';

test('splits a line into the same words as sh when it has no expansions', () => {
  if (skipOnWindows('a POSIX shell')) return;
  const lines = [
    String.raw`  a	'b c' "d e" f\ g '' ""`,
    String.raw`'a\b' "a\b" "a\\b" a\b "\"" "\$x" 'it'\''s' "it's"`,
    `a#b '#c' # it's a comment | with > signs`,
    `a\\\nb "c\\\nd" 'e\\\nf' "g\nh" \\\n i`,
    `'|' \\; "<>&" ü\u00a0😀`,
  ];
  for (const line of lines) {
    const words = execFileSync('sh', ['-c', `printf '%s\\0' ${line}`], { encoding: 'utf8' }).split('\0');
    const { lastWordAt: _, ...split } = splitLine(line);
    assert.equal(
      split,
      { words: words.slice(0, -1), operator: undefined, hasBareJson: false, isOpen: false },
      line,
    );
  }
});

test('reports a line as open when it ends within quotes or in a backslash', () => {
  for (const line of [`put a 'b`, 'put a "b\\"', 'put a \\']) assert.ok(splitLine(line).isOpen, line);
});

test('keeps a line out of the history when it may hold a secret or drive the terminal', () => {
  const lines = [
    'user add ann --password x',
    'user  add ann hunter2',
    'user passwd ann hunter2',
    'get a --user=ann:x',
    'get a "--user" ann:x',
    'import --from redis://:x@host:6379',
    'put db/Password x',
    'put API_KEY x',
    ' put a b',
    'put a \x1b[2J',
    `put a ${'v'.repeat(5_000)}`,
  ];
  assert.equal([...lines, 'get a --user ann'].filter(isRecallable), ['get a --user ann']);
});

test.run();
