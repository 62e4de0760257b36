/** An idle store is left alone while the program waits for a store of another copy of the package. */
import { execFileSync } from 'node:child_process';
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';

const MODULE = new URL('../../src/foundation/process/close_on_exit.js', import.meta.url).href;
const PROGRAM = `
const [first, second] = [await import('${MODULE}?first'), await import('${MODULE}?second')];
let busy = true;
const forget = first.settleOnExit({ isBusy: () => false, settle() { forget(); console.log('settled'); } });
second.settleOnExit({ isBusy: () => busy, settle() {} });
process.once('beforeExit', () => setImmediate(() => { busy = false; console.log('answered'); }));`;

test('settles stores on exit only when no copy of the package has a pending call', () => {
  const printed = execFileSync(process.execPath, ['--input-type=module', '--eval', PROGRAM], {
    encoding: 'utf8',
  });
  assert.is(printed, 'answered\nsettled\n');
});

test('settles a store that is always in use twice, and again whenever the program goes on', () => {
  const roundsWith = (continuations: number): number => {
    const program = `const { settleOnExit } = await import('${MODULE}');
      let [rounds, left] = [0, ${continuations}];
      settleOnExit({ settle: () => (rounds++, new Promise(setImmediate)) });
      process.on('beforeExit', () => left-- > 0 && setTimeout(() => {}));
      process.on('exit', () => console.log(rounds));`;
    return Number(
      execFileSync(process.execPath, ['--input-type=module', '--eval', program], { timeout: 20_000 }),
    );
  };
  assert.equal([0, 1, 2, 5].map(roundsWith), [2, 3, 4, 7]);
});

test.run();
