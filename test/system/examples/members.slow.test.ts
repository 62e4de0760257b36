/** Runs examples/members: processes that form a cluster. */
// waits: for a lease of ten seconds to expire
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { freePorts } from '../../support/free_ports.ts';
import { Command } from '../../support/processes.ts';
import { skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { ROOT } from '../docs/blocks.ts';

const OUTPUT = `started: instances/1 instances/2 instances/3
while 1 restarts: instances/2 instances/3
while 2 restarts: instances/1 instances/3
while 3 restarts: instances/1 instances/2
restarted: instances/1 instances/2 instances/3
grown to 5 voters: instances/1 instances/2 instances/3 instances/4 instances/5
shrunk to 3 voters: instances/1 instances/2 instances/3
after the lease of a killed process: instances/2 instances/3
`;

test('announces exactly the running processes through a rolling restart, growth, shrinking and a kill', async () => {
  if (skipUnlessLinux('handlers of SIGTERM')) return;
  const [port] = await freePorts(10);
  const main = join(ROOT, 'examples/members/main.js');
  const { status, stdout, stderr } = await new Command([String(port)], { main }).ended;
  assert.equal({ status, stdout }, { status: 0, stdout: OUTPUT }, stderr);
});

test.run();
