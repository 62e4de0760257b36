/**
 * Tests `kvorum local --transport nats`, as run by `npm start -- --transport nats`. It starts its own NATS
 * server, survives that server's crash, and cleans up on exit.
 */
// needs: nats-server

import * as assert from 'uvu/assert';
import { connect } from '../../src/client/connect.ts';
import { requireBinaries } from '../support/binaries.ts';
import {
  killAll,
  killOnExit,
  localBasePort,
  signal,
  startLocal,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';

if (requireBinaries(['nats-server']) !== undefined) {
  test('a local three-node cluster survives a crash of its NATS server, and stops it on exit', async () => {
    const data = temporaryDirectory();
    const { command, endpoints } = await startLocal(3, data, await localBasePort(3), ['--transport', 'nats']);
    const line = await command.line(/over the NATS server at/);
    const [, address = '', pid = ''] = /at (\S+) \(pid (\d+)\)/.exec(line) ?? [];
    killOnExit(Number(pid));
    const byPort = await connect({ endpoints, keys: 'utf8' });
    const byNats = await connect({ nats: { servers: [address] }, keys: 'utf8' });
    await byNats.put('a', '1');
    assert.is(Buffer.from((await byPort.get('a'))!).toString(), '1');
    // Watches go to each node in turn, and a write to the leader must overtake none of them.
    for (const store of [byNats, byPort]) {
      for (let i = 0; i < 6; i++) {
        const watch = store.watch({ key: 'w', signal: AbortSignal.timeout(20_000) })[Symbol.asyncIterator]();
        const { revision } = await store.put('w', 'x');
        assert.is((await watch.next()).value?.revision, revision);
        await watch.return?.();
      }
    }

    signal(Number(pid), 'SIGKILL');
    await eventually('its death to be told', () =>
      /the NATS server .* exited/.test(command.stderr) ? true : undefined,
    );
    await eventually('writes to go on', () => byPort.put('a', '2', { timeoutMs: 2_000 }));
    await eventually('clients over NATS to be back', async () => {
      const value = await byNats.get('a', { timeoutMs: 2_000 });
      return Buffer.from(value!).toString() === '2' ? true : undefined;
    });
    await Promise.all([byPort.close(), byNats.close()]);

    // The NATS server must exit even if the command is killed.
    command.child.kill('SIGKILL');
    await eventually('nobody to listen there', () =>
      connect({ nats: { servers: [address] }, timeoutMs: 500 }).then(
        async (store) => void (await store.close()),
        (error) => (/refused/i.test(error.message) ? true : undefined),
      ),
    );
  });

  test.after(killAll);
  test.run();
}
