/** Tests that a client which reads slowly but steadily keeps its connection while others wait for memory. */
// waits: for the time after which a client counts as stalled

import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import * as assert from 'uvu/assert';
import { EtcdApi } from '../../src/api/etcd/etcd_api.ts';
import { http1Server } from '../../src/api/http/http1.ts';
import { ResponseBudget } from '../../src/api/response_budget.ts';
import { restApi } from '../../src/api/rest/rest_api.ts';
import { startTcpListener } from '../../src/api/tcp/listener.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { OPCODE } from '../../src/wire/client/client_frames.ts';
import { decodeCommand, encodePut } from '../../src/wire/commands/command_codec.ts';
import { skip } from '../support/skip.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';
import { FakeService } from './fake_service.ts';
import { frame, getFields, helloFrame } from './raw_client.ts';

const MIB = 1024 * 1024;
/** 200 kB a second, at which the kernel's buffer takes longer to drain than a client may stall. */
const [STEP_BYTES, STEP_MS] = [20_000, 100];
const READ_BYTES = 1_400_000;

/**
 * Asks for a large value while another read waits for memory. Returns whether the node has closed the client.
 */
async function isClosedWhileReading(protocol: 'binary' | 'HTTP', stepBytes: number): Promise<boolean> {
  const { server: config, limits } = parseConfig({ server: { clientListen: '127.0.0.1:0' } });
  const [ports, service] = [realPorts(), new FakeService()];
  service.store.apply(decodeCommand(encodePut('k', new Uint8Array(8_000_000), 0, 0, 0, 0)));
  let isClosed = false;
  const answers = new ResponseBudget({ limitBytes: 4 * MIB, ports, log: () => (isClosed = true) });
  const shared = { service, config, limits, ports, answers, closeTimeoutMs: 10 };
  const tcp = await startTcpListener(shared);
  const http = new EtcdApi({
    ...{ ...shared, http1: http1Server },
    moreHttp: (others) => restApi({ service, limits, ports, others, onError: console.error }),
  });
  const address = protocol === 'HTTP' ? await http.listen('127.0.0.1:0') : tcp.address;
  const socket = connect(Number(address.split(':')[1]), '127.0.0.1').on('error', () => undefined);
  await once(socket, 'connect');
  if (protocol === 'HTTP') socket.write(`GET /v1/kv/k HTTP/1.1\r\nhost: ${address}\r\n\r\n`);
  else {
    socket.write(helloFrame({ maxFrameBytes: 64 * MIB }));
    socket.write(frame(OPCODE.GET, 1, getFields('k')));
  }
  let readBytes = 0;
  const reading = setInterval(() => {
    if (stepBytes > 0) readBytes += (socket.read(stepBytes) ?? socket.read())?.length ?? 0;
  }, STEP_MS);
  const other = answers.connect('127.0.0.1', () => undefined);
  try {
    await until(() => answers.heldBytes > MIB, 'the response waits');
    const waiting = other.begin().grow(3 * MIB, Number.POSITIVE_INFINITY);
    assert.instance(waiting, Promise);
    waiting?.catch(() => undefined);
    await until(() => isClosed || readBytes >= READ_BYTES, 'the client has read enough or is closed', 60_000);
    return isClosed;
  } finally {
    clearInterval(reading);
    other.close();
    socket.destroy();
    await Promise.all([tcp.close(), http.close()]);
  }
}

test('closes a client that reads nothing while others wait, but not one that reads steadily', async () => {
  if (process.platform !== 'linux') return skip("needs Linux, which tells a socket's unsent bytes");
  const cases = [STEP_BYTES, 0].flatMap((stepBytes) =>
    (['binary', 'HTTP'] as const).map((protocol) => isClosedWhileReading(protocol, stepBytes)),
  );
  assert.equal(await Promise.all(cases), [false, false, true, true]);
});

test('closes all waiting watchers whose sockets stand still at once, and no other', async () => {
  if (process.platform !== 'linux') return skip("needs the kernel's figures of unsent bytes");
  const closed: string[] = [];
  const answers = new ResponseBudget({ limitBytes: 4 * MIB, ports: realPorts() });
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const hog = answers.connect('127.0.0.1', () => undefined);
  hog.begin().charge(4 * MIB);
  const ends: (() => void)[] = [() => server.close(), () => hog.close()];
  for (const name of ['stalled', 'healthy', 'stalled', 'stalled']) {
    const client = connect((server.address() as AddressInfo).port, '127.0.0.1');
    const [socket] = await once(server, 'connection');
    if (name === 'healthy') client.resume();
    socket.write(Buffer.alloc(16 * MIB));
    const end = (): void => void [watcher.close(), socket.destroy(), client.destroy()];
    const watcher = answers.connect('127.0.0.1', () => void [closed.push(name), end()], socket);
    watcher
      .begin()
      .grow(MIB, Number.POSITIVE_INFINITY)
      ?.catch(() => undefined);
    ends.push(end);
  }
  try {
    await until(() => closed.length >= 3, 'the stalled watchers are closed');
    assert.equal(closed, ['stalled', 'stalled', 'stalled']);
  } finally {
    for (const end of ends) end();
  }
});

test.run();
