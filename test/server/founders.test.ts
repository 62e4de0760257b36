/** Tests what a list of founders does to a directory that has members already. */
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import type { Founders } from '../../src/server/founders.ts';
import { startServer } from '../../src/server/start_server.ts';
import { freePorts } from '../support/free_ports.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';

test('a node bootstrapped alone warns and stays alone when restarted with two initial members', async () => {
  const [own, ownPeer, other, otherPeer] = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
  const members = [
    { id: 1, clientAddress: own!, peerAddress: ownPeer! },
    { id: 2, clientAddress: other!, peerAddress: otherPeer! },
  ];
  const config = { server: { clientListen: own, peerListen: ownPeer, etcdListen: '127.0.0.1:0' } };
  const start = async (path: string, founders?: Founders, join?: string) => {
    const logger = new RecordedLogger();
    const server = await startServer({ path, logger, config, founders, join });
    const count = server.service.knownMembers().length;
    await server.stop();
    return [count, logger.messagesAt('warn').some((message) => message.includes('not replicated'))];
  };
  const path = join(temporaryDirectory(), 'node');
  assert.equal(await start(path), [1, false]);
  assert.equal(await start(path, { id: 1, members: members.slice(0, 1) }), [1, false]);
  assert.equal(await start(path, { id: 1, members }), [1, true]);
  assert.equal(await start(path, undefined, other), [1, true]);
  assert.equal(await start(`${path}-new`, { id: 1, members }), [2, false]);
});

test.run();
