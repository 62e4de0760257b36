/** Tests that no listener takes a port on which another server accepts connections. */
import { once } from 'node:events';
import { createServer } from 'node:net';
import * as assert from 'uvu/assert';
import { open } from '../../src/embedded/open.ts';
import { checkPortIsFree, listenIfFree } from '../../src/foundation/streams/free_port.ts';
import { freePort, listenOn } from '../support/free_ports.ts';
import { killAll, kvorum, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const PRELOAD = new URL('./permissive_bind.js', import.meta.url).href;

async function serve(flag: string, address: string): Promise<string[]> {
  const flags = {
    '--listen': '127.0.0.1:0',
    '--peer-listen': '127.0.0.1:0',
    '--etcd-listen': 'none',
    [flag]: address,
  };
  return ['serve', ...Object.entries(flags).flat()];
}

async function onStore(path: string, ...args: string[]): Promise<string[]> {
  await (await open({ path })).close();
  return args;
}

const LISTENERS: Record<string, (port: number, data: string) => Promise<string[]>> = {
  clients: (port) => serve('--listen', `127.0.0.1:${port}`),
  'clients on a wildcard': (port) => serve('--listen', `0.0.0.0:${port}`),
  peers: (port) => serve('--peer-listen', `127.0.0.1:${port}`),
  'etcd clients': (port) => serve('--etcd-listen', `127.0.0.1:${port}`),
  probes: (port) => serve('--probe-listen', `127.0.0.1:${port}`),
  'a local cluster': async (port) => ['local', '--nodes=1', `--base-port=${port}`, `--etcd-port=${port}`],
  'the console': (port, data) => onStore(data, 'console', `--port=${port}`),
  "a backup's metrics": (port, data) =>
    onStore(data, 'backup', 'start', `--to=${temporaryDirectory()}`, `--metrics-listen=127.0.0.1:${port}`),
};

for (const [name, argsOf] of Object.entries(LISTENERS))
  test(`refuses a port for ${name} when a server answers there although binding succeeds`, async () => {
    const [port, data] = [await freePort(), temporaryDirectory()];
    const owner = await listenOn(port);
    try {
      const env = { TAKEN_PORT: String(port), NODE_OPTIONS: `--import=${PRELOAD}` };
      const { status, stderr } = await kvorum([...(await argsOf(port, data)), '--data', data], { env });
      assert.match(stderr, new RegExp(`cannot listen on [\\d.]+:${port}: .*EADDRINUSE.*accepts connections`));
      assert.is(status, 1);
    } finally {
      owner?.close();
    }
  });

test('does not listen when the server is closed during the check', async () => {
  const [closed, later] = [createServer().unref(), createServer().unref()];
  listenIfFree(closed, await freePort(), '127.0.0.1').close();
  // Two further checks outlast the first.
  const port = await freePort();
  await checkPortIsFree(port, '127.0.0.1');
  await once(listenIfFree(later, port, '127.0.0.1'), 'listening');
  later.close();
  assert.not.ok(closed.listening);
});

test.after(killAll);
test.run();
