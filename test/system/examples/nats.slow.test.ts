/** Runs examples/nats against a real NATS server and node. */
// needs: nats-server
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { NatsLab } from '../../api/nats/nats_lab.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { Command } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { ROOT, textOf } from '../docs/blocks.ts';

const MAIN = 'examples/nats/main.js';
const binaries = requireBinaries(['nats-server']);

const outputOf = (run: number): string => `name: Ada
renamed to Grace: true
renamed to Edsger: false
runs after attempt 1: ${run}
runs after attempt 2: ${run}
put nats/user
put nats/user
put nats/runs
delete nats/user
`;

if (binaries !== undefined) {
  test('writes, reads and watches with only the NATS library', async () => {
    assert.equal(textOf(MAIN).match(/(?<= from ').*(?=')/g), ['@nats-io/transport-node']);
    await using lab = await NatsLab.start(binaries['nats-server']);
    const options = { main: join(ROOT, MAIN), env: { NATS_URL: lab.nats.address } };
    for (const run of [1, 2]) {
      const { status, stdout, stderr } = await new Command([], options).ended;
      assert.equal({ status, stdout, stderr }, { status: 0, stdout: outputOf(run), stderr: '' });
    }
  });

  test.run();
}
