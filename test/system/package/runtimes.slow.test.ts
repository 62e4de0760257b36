/** Runs one program against the built package under Bun, under Deno, and under Node.js with fake timers. */
// needs: bun, deno
import { spawnSync } from 'node:child_process';
import { cpSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const ROOT = fileURLToPath(new URL('../../../../', import.meta.url));

/** Flushes a memtable, which starts the worker thread, then closes and reopens the store. */
const EMBEDDED = `
  const { open, connect, startServer } = await import('kvorum');
  const config = { storage: { memtableSizeBytes: 1 << 20, durability: 'os' } };
  const writer = await open({ path: 'data', config });
  for (let i = 0; i < 24; i++) await writer.put('k' + i, new Uint8Array(65536).fill(i), { timeoutMs: 60_000 });
  await writer.close();
  const store = await open({ path: 'data', config });
  console.log((await store.get('k7'))[0]);
  await store.close();`;

const READERS = `
  const shared = await open({ path: 'data', readers: 1 }).catch((error) => console.log(error.code));
  const module = 'data:text/javascript,export default (reader) => reader.get("k9")[0]';
  if (shared) console.log(await shared.readers[0].run(module));
  await shared?.close();`;

const CLIENT_AND_SERVER = `
  const listen = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' };
  const server = await startServer({ path: 'node', config: { ...config, server: listen } });
  await server.whenLed(60_000);
  const client = await connect({ endpoints: [server.clientAddress], timeoutMs: 60_000 });
  await client.put('a', Uint8Array.of(8));
  console.log((await client.get('a'))[0]);
  await client.close();
  await server.stop();`;

/** Prints the status of a small and a large request of HTTP/1.1, then what a user reads after a login. */
const HTTP_AND_LOGIN = `
  const { connect, startServer } = await import('kvorum');
  const net = await import('node:net');
  const listen = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' };
  const server = await startServer({ path: 'node', config: { storage: { durability: 'os' }, server: listen } });
  await server.whenLed(60_000);
  for (const bytes of [5_000, 1]) {
    const socket = net.connect(Number(server.clientAddress.split(':')[1]), '127.0.0.1');
    const head = 'PUT /v1/kv/a HTTP/1.1\\r\\nhost: 127.0.0.1\\r\\ncontent-length: ' + bytes;
    socket.write(head + '\\r\\n\\r\\n' + 'x'.repeat(bytes));
    const response = String(await new Promise((resolve) => socket.once('data', resolve)));
    console.log(response.split(' ')[1], response.includes('cannot serve HTTP/1.1'));
    socket.destroy();
  }
  await server.store.put('b', Uint8Array.of(6));
  await server.store.auth.addUser('root', 'secret');
  await server.store.auth.grantRole('root', 'root');
  await server.store.auth.enable();
  const login = { user: 'root', password: 'secret' };
  const client = await connect({ endpoints: [server.clientAddress], timeoutMs: 60_000, ...login });
  console.log((await client.get('b'))[0]);
  await client.close();
  await server.stop();`;

/** As Jest, Vitest and node:test do, this replaces the globals and the functions of both timer modules. */
const FAKE_TIMERS = `
  // A test runner keeps the process alive.
  const runner = setTimeout(() => process.exit(9), 50_000);
  const never = () => ({ ref() { return this; }, unref() { return this; } });
  for (const name of ['setTimeout', 'setInterval', 'setImmediate']) {
    globalThis[name] = process.getBuiltinModule('node:timers')[name] = never;
    process.getBuiltinModule('node:timers/promises')[name] = () => new Promise(() => {});
  }`;

const IN_MEMORY = `
  const memory = await open({ memory: true });
  for (let i = 0; i < 5_000; i++) await memory.get('k' + (await memory.put('k' + i, 'v')).revision);
  let count = 0;
  for await (const _ of memory.scan('k')) count++;
  await memory.close();
  console.log(count);`;

/** Returns the program's output. It must end on its own, with nothing on stderr. */
function outputOf(program: string, runtime: string, ...flags: string[]): string {
  const cwd = temporaryDirectory();
  // Deno resolves a package's `imports` only below node_modules.
  const installed = join(cwd, 'node_modules', 'kvorum');
  for (const path of ['package.json', 'build/esm'])
    cpSync(join(ROOT, path), join(installed, path), { recursive: true });
  symlinkSync(join(ROOT, 'node_modules'), join(installed, 'node_modules'));
  writeFileSync(join(cwd, 'package.json'), '{ "dependencies": { "kvorum": "*" } }');
  writeFileSync(join(cwd, 'app.mjs'), program);
  const env = { PATH: process.env['PATH'], HOME: cwd, DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1' };
  const options = { cwd, env, encoding: 'utf8', timeout: 60_000, killSignal: 'SIGKILL' } as const;
  const { status, stdout, stderr } = spawnSync(runtime, [...flags, 'app.mjs'], options);
  assert.equal({ status, stderr }, { status: 0, stderr: '' });
  return stdout;
}

test('a store opens, writes, scans and closes under fake timers', () => {
  assert.is(outputOf(`${FAKE_TIMERS}${EMBEDDED}${IN_MEMORY} runner.unref();`, process.execPath), '7\n5000\n');
});

for (const [name, readByThread, http1, ...flags] of [
  ['bun', 'UNSUPPORTED', '400 true'],
  ['deno', '9', '200 false', 'run', '-A'],
] as const) {
  const found = requireBinaries([name]);
  if (found === undefined) continue;
  test(`a store closes after a flush, and serves a client, when run under ${name}`, () => {
    assert.is(
      outputOf(EMBEDDED + CLIENT_AND_SERVER + READERS, found[name], ...flags),
      `7\n8\n${readByThread}\n`,
    );
  });
  test(`a node answers HTTP/1.1, and checks a password, when run under ${name}`, () => {
    assert.is(outputOf(HTTP_AND_LOGIN, found[name], ...flags), `${http1}\n${http1}\n6\n`);
  });
}

test.run();
