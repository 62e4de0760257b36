/** Tests that the steps before an upgrade name only settings that the running release accepts. */
import * as assert from 'uvu/assert';
import { kvorum } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { textOf } from '../system/docs/blocks.ts';
import { unpackProgram } from './kept_program.ts';

/** Lists the settings as `SECTION.NAME`. */
async function settingsOf(main?: string): Promise<string[]> {
  const { status, stdout, stderr } = await kvorum(['config', 'docs'], main === undefined ? {} : { main });
  assert.is(status, 0, stderr);
  return stdout.split(/^#+ /m).flatMap((section) => {
    const names = [...section.matchAll(/^\| `(\w+)`/gm)].map(([, name]) => name);
    return names.map((name) => `${/\w+/.exec(section)![0]}.${name}`);
  });
}

test('names no setting before an upgrade that the earlier release refuses', async () => {
  const current = await settingsOf();
  let checked = 0;
  for (const section of textOf('docs/operations/upgrading.md').split(/^## /m)) {
    const release = /^From (\S+) to \d/.exec(section)?.[1];
    const steps = /\*\*Before the upgrade\*\*(.*?)(\n\*\*|$)/s.exec(section)?.[1];
    if (release === undefined || steps === undefined) continue;
    const named = current.filter((setting) => steps.includes(`\`${setting}`));
    const known = await settingsOf(unpackProgram(release).main);
    assert.equal(
      named.filter((setting) => !known.includes(setting)),
      [],
      release,
    );
    checked += named.length;
  }
  assert.ok(checked > 0);
});

test.run();
