/** The X.509 library changes the global `Reflect`, so only the commands that issue may load it. */
import { execFileSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';

function loadsLibrary(...modules: string[]): boolean {
  const imports = modules.map(
    (module) => `import '${new URL(`../../../src/${module}.js`, import.meta.url)}';`,
  );
  const program = `${imports.join('')} process.stdout.write(typeof Reflect.getMetadata);`;
  return execFileSync(process.execPath, ['--input-type=module', '-e', program]).toString() === 'function';
}

test('a node, a client and the commands that only read certificates do not load the X.509 library', () => {
  assert.not.ok(
    loadsLibrary('index', 'cli/full_program', 'cli/serve', 'cli/local', 'cli/config/folder_settings'),
  );
  assert.ok(loadsLibrary('cli/certificates/certificate_folder'));
});

test.run();
