/** Tests the timers that production code gets. */
// alone: Node warns of a negative delay only once in a process.
import * as assert from 'uvu/assert';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { test } from '../support/suite.ts';

test('runs a timer whose time has passed without the warning of Node 22 and later', async () => {
  const warnings: string[] = [];
  process.on('warning', ({ name }) => warnings.push(name));
  await new Promise<void>((resolve) => realPorts().timers.after(-5, resolve));
  assert.equal(warnings, []);
});

test.run();
