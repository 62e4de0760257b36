/** Tests that `kvorum local --secure` waits for nodes that are slow to start. */
import * as assert from 'uvu/assert';
import { freePort } from '../support/free_ports.ts';
import { Command, killAll, localBasePort, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

/** Lets a minute pass for the command, but not for its nodes, as soon as it begins to wait. */
const SKIP_A_MINUTE = `const { now } = Date, { write } = process.stdout;
process.stdout.write = function (...all) {
  if (String(all[0]).includes('kvorum: starting')) Date.now = () => now() + 60000;
  return write.apply(this, all);
};`;

test('secures a local cluster when its node needs more than 30 s to start', async () => {
  const ports = ['--base-port', String(await localBasePort(1)), '--etcd-port', String(await freePort())];
  const nodeFlags = ['--import', `data:text/javascript,${encodeURIComponent(SKIP_A_MINUTE)}`];
  const args = ['local', '--secure', '--nodes', '1', '--data', `${temporaryDirectory()}/data`, ...ports];
  const command = new Command(args, { nodeFlags });
  try {
    await command.line(/authentication is enabled/);
    assert.match(command.stderr, 'still waiting');
  } finally {
    await command.stop();
    await killAll();
  }
});

test.run();
