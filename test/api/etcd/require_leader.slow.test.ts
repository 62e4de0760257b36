/** Tests calls with `hasleader` at a node that has lost its leader. */
// waits: for the time that an election may take
import { once } from 'node:events';
import { connect } from 'node:http2';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../../src/foundation/observability/logger.ts';
import { type Server, startServer } from '../../../src/server/start_server.ts';
import { freePorts } from '../../support/free_ports.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { turns, until } from '../../support/waiting.ts';

const ANSWERED = 'answered';
const NO_LEADER = 'etcdserver: no leader';
/** Protobuf requests: the key `k`, the lease 1, the election `k`. */
const REQUESTS: Readonly<Record<string, readonly number[]>> = {
  '/etcdserverpb.Watch/Watch': [0x0a, 3, 0x0a, 1, 0x6b],
  '/etcdserverpb.Lease/LeaseKeepAlive': [0x08, 1],
  '/v3electionpb.Election/Observe': [0x0a, 1, 0x6b],
  '/v3electionpb.Election/Campaign': [0x0a, 1, 0x6b],
  '/v3lockpb.Lock/Unlock': [0x0a, 1, 0x6c],
  '/etcdserverpb.KV/Put': [0x0a, 1, 0x6b],
  '/etcdserverpb.KV/Range': [0x0a, 1, 0x6b],
};
const PATHS = Object.keys(REQUESTS);

const ports = await freePorts(4);
const members = [1, 2].map((id) => ({
  id,
  clientAddress: `127.0.0.1:${ports[2 * id - 2]}`,
  peerAddress: `127.0.0.1:${ports[2 * id - 1]}`,
}));
const paths = members.map(() => temporaryDirectory());
const start = (id: number): Promise<Server> =>
  startServer({
    path: paths[id - 1]!,
    logger: silentLogger,
    founders: { id, members },
    config: {
      server: { clientListen: members[id - 1]!.clientAddress, peerListen: members[id - 1]!.peerAddress },
      storage: { durability: 'os' },
    },
  });

test('serves require-leader calls during an election, and rejects them once the node is isolated', async () => {
  const servers = await Promise.all([start(1), start(2)]);
  const [node] = servers;
  const session = connect(`http://${node.clientAddress}`);
  const call = (path: string): { first: Promise<string>; last: Promise<string> } => {
    const headers = { ':method': 'POST', ':path': path, 'content-type': 'application/grpc' };
    const stream = session.request({ ...headers, te: 'trailers', hasleader: 'true' });
    const request = Buffer.from([0, 0, 0, 0, REQUESTS[path]!.length, ...REQUESTS[path]!]);
    if (/Watch|KeepAlive/.test(path)) stream.write(request);
    else stream.end(request);
    const last = new Promise<string>((resolve) => {
      for (const event of ['response', 'trailers'])
        stream.on(event, ({ 'grpc-message': text }) => text && resolve(decodeURIComponent(text)));
    });
    return { first: Promise.race([last, once(stream, 'data').then(() => ANSWERED)]), last };
  };
  const loseLeader = async (): Promise<void> => {
    await servers[1].stop();
    await until(() => node.service.summary().leader === 0);
  };
  try {
    await node.whenLed(10_000);
    assert.is(await call('/etcdserverpb.KV/Put').first, ANSWERED);
    await loseLeader();
    const calls = PATHS.map(call);
    assert.is(await calls[0]!.first, ANSWERED);
    servers[1] = await start(2);
    for (const [at, { first }] of calls.entries()) assert.is(await first, ANSWERED, PATHS[at]);

    await loseLeader();
    for (const { last } of calls.slice(0, 3)) assert.is(await last, NO_LEADER);
    for (const path of PATHS) assert.is(await call(path).first, NO_LEADER, path);
  } finally {
    // Node.js 20 can crash if a session is destroyed in the turn that delivers its headers.
    await turns(1);
    session.destroy();
    await Promise.all(servers.map((server) => server.stop()));
  }
});

test.run();
