/** Tests that a first start which fails on a taken port has neither founded nor joined a cluster. */
import * as assert from 'uvu/assert';
import { startServer } from '../../src/server/start_server.ts';
import { freePort, listenOn } from '../support/free_ports.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const ANY_PORTS = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' };

for (const setting of ['clientListen', 'peerListen', 'etcdListen'])
  for (const joins of [false, true])
    test(`joins as a new member after ${joins ? 'a join' : 'a start alone'} has found ${setting} taken`, async () => {
      await using first = await startServer({ path: temporaryDirectory(), config: { server: ANY_PORTS } });
      const [path, port, join] = [temporaryDirectory(), await freePort(), first.clientAddress];
      const owner = await listenOn(port);
      const config = { server: { ...ANY_PORTS, [setting]: `127.0.0.1:${port}` } };
      const error = await startServer({ path, config, join: joins ? join : undefined }).catch((one) => one);
      owner?.close();
      assert.match(error.message, `cannot listen on 127.0.0.1:${port}`);
      assert.is((await first.members()).length, 1);

      await using second = await startServer({ path, config: { server: ANY_PORTS }, join, learner: true });
      assert.equal([second.clusterId, second.nodeId], [first.clusterId, 2]);
    });

test.run();
