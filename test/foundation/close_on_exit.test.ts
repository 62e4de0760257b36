/** An idle store stays open while the program waits for a store of another copy of the package. */
import { execFileSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';

const MODULE = new URL('../../src/foundation/close_on_exit.js', import.meta.url).href;
const PROGRAM = `
const [first, second] = [await import('${MODULE}?first'), await import('${MODULE}?second')];
let busy = true;
const forget = first.closeOnExit({ isBusy: () => false, async close() { forget(); console.log('closed'); } });
second.closeOnExit({ isBusy: () => busy, async close() {} });
process.once('beforeExit', () => setImmediate(() => { busy = false; console.log('answered'); }));`;

test('closes stores on exit only when no copy of the package has a pending call', () => {
  const printed = execFileSync(process.execPath, ['--input-type=module', '--eval', PROGRAM], {
    encoding: 'utf8',
  });
  assert.is(printed, 'answered\nclosed\n');
});

test.run();
