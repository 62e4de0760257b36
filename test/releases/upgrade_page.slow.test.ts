/** Tests that the steps before an upgrade name only settings that the running release accepts. */
import * as assert from 'uvu/assert';
import { kvorum } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { textOf } from '../system/docs/blocks.ts';
import { PREVIOUS_RELEASE, unpackProgram } from './kept_program.ts';

/** Lists the settings as `SECTION.NAME`. */
async function settingsOf(main?: string): Promise<string[]> {
  const { status, stdout, stderr } = await kvorum(['config', 'docs'], main === undefined ? {} : { main });
  assert.is(status, 0, stderr);
  return stdout.split(/^#+ /m).flatMap((section) => {
    const names = [...section.matchAll(/^\| `([\w.]+)`/gm)].map(([, name]) => name!);
    return names.map((name) => (name.includes('.') ? name : `${/\w+/.exec(section)![0]}.${name}`));
  });
}

test('names no setting before the upgrade that the previous release refuses', async () => {
  const sections = textOf('docs/operations/upgrading.md').split(/^## /m);
  const section = sections.find((one) => one.startsWith(`From ${PREVIOUS_RELEASE} to `));
  assert.ok(section, `the page has no section on the upgrade from ${PREVIOUS_RELEASE}`);
  const steps = /\*\*Before the upgrade\*\*(.*?)(\n\*\*|$)/s.exec(section)?.[1] ?? '';
  const [current, known] = await Promise.all([settingsOf(), settingsOf(unpackProgram().main)]);
  assert.ok(
    current.some((setting) => known.includes(setting)),
    'the settings are listed',
  );
  const added = current.filter((setting) => !known.includes(setting));
  assert.equal(
    added.filter((setting) => steps.includes(`\`${setting}`)),
    [],
  );
});

test.run();
