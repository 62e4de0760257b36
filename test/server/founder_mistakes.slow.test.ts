/** Tests the errors for malformed `founders`, and a `whenLed` without a timeout. */
import * as assert from 'uvu/assert';
import { type Founders, silentLogger, startServer } from '../../src/index.ts';
import { freePorts } from '../support/free_ports.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const ANY_PORTS = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' };
const memberAt = (id: number, port = id) => ({
  id,
  peerAddress: `127.0.0.1:${port}`,
  clientAddress: `127.0.0.1:${port}`,
});

const start = (founders: unknown, server = ANY_PORTS) =>
  startServer({
    path: temporaryDirectory(),
    logger: silentLogger,
    config: { server, membership: { bootstrapWaitMs: 0 } },
    founders: founders as Founders,
  });

test('names the mistake in a list of founders', async () => {
  const lacking = [{ id: 1, clientAddress: '127.0.0.1:1' }];
  const cases = [
    [{ members: lacking }, 'node 1 has no peerAddress'],
    [{ id: 1, members: lacking }, 'node 1 has no peerAddress'],
    [{ id: 1, members: [memberAt(1), memberAt(1, 2)] }, 'node 1 is listed twice'],
    [{ id: '1', members: [memberAt(1)] }, 'founders.id is "1", allowed: a number'],
  ] as const;
  for (const [founders, message] of cases)
    assert.match((await rejects(start(founders), 'CONFIG_INVALID')).message, message);
});

test('starts a single node when founders is null', async () => {
  await using server = await start(null);
  await server.whenLed(10_000);
  assert.is(server.nodeId, 1);
});

test('waits for a leader when whenLed gets no timeout', async () => {
  const ports = await freePorts(4);
  const members = [1, 2].map((id) => ({
    ...memberAt(id, ports[id]),
    peerAddress: `127.0.0.1:${ports[(id + 2) % 4]}`,
  }));
  const startAt = (at: number) =>
    start({ members }, { clientListen: members[at]!.clientAddress, peerListen: members[at]!.peerAddress });
  await using first = await startAt(0);
  const outcome = first.whenLed(undefined as never).then(() => 'led', String);
  await using _second = await startAt(1);
  assert.is(await outcome, 'led');
});

test.run();
