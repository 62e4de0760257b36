/** Tests that the scripts of package.json run the present sources. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { projectRoot } from '../rules/source_file.ts';

const { scripts }: { scripts: Record<string, string> } = JSON.parse(
  readFileSync(join(projectRoot, 'package.json'), 'utf8'),
);
const BUILD = 'node scripts/bootstrap.mjs';

/** The compiled programs that the scripts run, without `build/` and the extension. */
const programs = Object.entries(scripts).flatMap(([name, line]) =>
  [...line.matchAll(/\bbuild\/(\S+)\.js\b/g)].map(([, path]) => ({
    name,
    path: path!.replace(/^esm\//, 'src/'),
  })),
);

test('every npm script that runs compiled code builds first', () => {
  assert.ok(programs.some(({ name }) => name === 'test'));
  assert.equal(
    programs.filter(({ name }) => !scripts[`pre${name}`]?.startsWith(BUILD)),
    [],
  );
});

test('every program that an npm script runs has a source file and is compiled', () => {
  const isBuilt = (path?: string): boolean =>
    [`${path}.ts`, `build/${path}.js`].every((file) => existsSync(join(projectRoot, file)));
  assert.equal(
    programs.filter(({ path }) => !isBuilt(path)),
    [],
  );
});

test.run();
