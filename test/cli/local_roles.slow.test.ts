/** Tests that `kvorum local` names the roles of its nodes as `kvorum status` does. */
import * as assert from 'uvu/assert';
import { freePorts } from '../support/free_ports.ts';
import { Command, killAll, localBasePort, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

test('calls a node that does not lead a voter when it prints to a terminal', async () => {
  const ports = [`--base-port=${await localBasePort(2)}`, `--etcd-port=${(await freePorts(2, 2))[0]}`];
  const nodeFlags = ['--import', 'data:text/javascript,process.stdout.isTTY=true'];
  const args = ['local', '--nodes', '2', '--data', `${temporaryDirectory()}/data`, ...ports];
  const command = new Command(args, { nodeFlags });
  try {
    await command.line(/Ctrl-C stops all nodes/);
    assert.equal(command.stdout.match(/(?<=^\d +)\w+/gm)?.sort(), ['leader', 'voter']);
  } finally {
    await command.stop();
    await killAll();
  }
});

test.run();
