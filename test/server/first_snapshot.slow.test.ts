/** Tests a snapshot that is asked of a new cluster before it has a leader. */
import * as assert from 'uvu/assert';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { startServer } from '../../src/server/start_server.ts';
import { freePorts } from '../support/free_ports.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

test('waits for the first leader, or names its lack', async () => {
  const addresses = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
  const members = [1, 2].map((id) => ({
    id,
    clientAddress: addresses.pop()!,
    peerAddress: addresses.pop()!,
  }));
  const start = ({ id, clientAddress, peerAddress }: (typeof members)[number]) =>
    startServer({
      path: temporaryDirectory(),
      founders: { id, members },
      config: { server: { clientListen: clientAddress, peerListen: peerAddress } },
      logger: silentLogger,
    });
  await using first = await start(members[0]!);
  await rejects(first.service.snapshot({ timeoutMs: 100 }), 'NO_LEADER');
  const snapshot = first.store.snapshot({ timeoutMs: 30_000 });
  await using _second = await start(members[1]!);
  const { sizeBytes, chunks } = await snapshot;
  let readBytes = 0;
  for await (const chunk of chunks) readBytes += chunk.length;
  assert.is(readBytes, sizeBytes);
});

test.run();
