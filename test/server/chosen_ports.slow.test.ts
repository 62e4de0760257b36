/** For port 0, a server chooses its ports long before it listens on them. */
import { type AddressInfo, Server } from 'node:net';
import * as assert from 'uvu/assert';
import { open } from '../../src/embedded/open.ts';
import { holdingPorts } from '../../src/foundation/streams/held_ports.ts';
import { startServer } from '../../src/server/start_server.ts';
import { listenOn } from '../support/free_ports.ts';
import { killAll, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { sleep } from '../support/waiting.ts';

const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
const { emit } = Server.prototype;

function onListening(notify: (server: Server, port: number) => void): void {
  Server.prototype.emit = function (this: Server, ...args: unknown[]) {
    const port = args[0] === 'listening' ? (this.address() as AddressInfo | null)?.port : undefined;
    if (port !== undefined) notify(this, port);
    return Reflect.apply(emit, this, args);
  };
}

test.after.each(() => {
  Server.prototype.emit = emit;
});
test.after(killAll);

test('starts although another listener takes every port that becomes free', async () => {
  const rivals: Promise<Server | undefined>[] = [];
  let isStarting = true;
  onListening((server, port) =>
    server.once('close', () => isStarting && rivals.push(sleep(0).then(() => listenOn(port)))),
  );
  try {
    const server = await startServer({ path: temporaryDirectory(), config }).finally(() => {
      isStarting = false;
    });
    const taken = await Promise.all(rivals);
    await server.stop();
    assert.equal(taken, [undefined, undefined]);
  } finally {
    for (const rival of await Promise.all(rivals)) rival?.close();
  }
});

test('gives its ports back when the start fails', async () => {
  const path = temporaryDirectory();
  const owner = await open({ path });
  const servers: Server[] = [];
  onListening((server) => servers.push(server));
  const code = await startServer({ path, config }).catch((error) => error.code);
  await owner.close();
  assert.is(code, 'LOCKED');
  assert.equal(
    servers.map(({ listening }) => listening),
    [false, false],
  );
});

test('keeps holding a port on which a connection could not be accepted', async () => {
  const holders: Server[] = [];
  onListening((server) => holders.push(server));
  await holdingPorts(async (choose) => {
    await choose('127.0.0.1:0');
    const [holder] = holders;
    assert.not.throws(() => holder!.emit('error', new Error('accept EMFILE')));
    assert.ok(holder!.listening);
  });
});

test.run();
