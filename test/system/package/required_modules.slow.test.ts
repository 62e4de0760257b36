/** Tests that `require` and `import` give a program the same modules of the built package. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { ROOT, UserProject } from './user_project.ts';

const { exports } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'));
const ENTRY_POINTS = Object.keys(exports)
  .filter((path) => exports[path].require !== undefined)
  .map((path) => `kvorum${path.slice(1)}`);

async function outputOf(program: string): Promise<string> {
  const project = new UserProject();
  project.write('app.cjs', `(async () => { ${program} })();`);
  const { status, stdout, stderr } = await project.start('app.cjs').ended;
  assert.equal([status, stderr], [0, '']);
  return stdout.trim();
}

test('loads the same module when a program requires an entry point while it imports it', async () => {
  const program = `for (const name of ${JSON.stringify(ENTRY_POINTS)}) {
      const [importing, required] = [import(name), require(name)];
      if (required !== (await importing)) console.log(name);
    }`;
  assert.is(await outputOf(program), '');
});

test('saves a session of 50 years again when the CommonJS bundles are loaded, as under Jest', async () => {
  const program = `const bundle = (name) => require('./node_modules/kvorum/build/commonjs/' + name + '.cjs');
    const store = await bundle('index').open({ memory: true });
    const sessions = new (bundle('session').KvorumSessionStore)(store);
    const call = (name, ...args) => require('node:util').promisify(sessions[name]).call(sessions, 'id', ...args);
    await call('set', { cookie: { expires: new Date(Date.now() + 1.6e12 - 5) }, visits: 1 });
    await call('set', Object.assign(await call('get'), { visits: 2 }));
    console.log((await call('get')).visits);
    await store.close();`;
  assert.is(await outputOf(program), '2');
});

test.run();
