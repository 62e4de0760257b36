/** Tests which directories get a .gitignore. */
import * as fs from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { open } from '../../src/embedded/open.ts';
import { startServer } from '../../src/server/start_server.ts';
import {
  killAll,
  kvorum,
  localBasePort,
  reuseCommandProcess,
  startLocal,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();

const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
const fileIn = (path: string): string => join(path, '.gitignore');
const ignoresAll = (path: string): boolean =>
  fs.existsSync(fileIn(path)) && /^\*$/m.test(fs.readFileSync(fileIn(path), 'utf8'));
const openAndClose = async (path: string, shared = false): Promise<void> =>
  (await open({ path, shared })).close();

async function run(...args: string[]): Promise<void> {
  const { status, stderr } = await kvorum(args);
  assert.is(status, 0, stderr);
}

async function withServer(use: (address: string) => Promise<void>): Promise<void> {
  const server = await startServer({ path: temporaryDirectory(), config });
  await use(server.clientAddress).finally(() => server.stop());
}

const CREATORS: Record<string, (path: string) => Promise<unknown>> = {
  open: openAndClose,
  'a race of shared opens': (path) => Promise.all([1, 2, 3].map(() => openAndClose(path, true))),
  'a server': async (path) => (await startServer({ path, config })).stop(),
  'a replica': (path) => withServer(async (address) => (await open({ path, join: address })).close()),
  'kvorum put': (path) => run('put', 'key', 'value', '--data', path),
  async 'kvorum restore'(path) {
    const file = join(temporaryDirectory(), 'snapshot');
    await withServer((address) => run('snapshot', 'save', file, '--endpoints', address));
    await run('restore', file, '--data', path);
  },
  async 'kvorum local'(path) {
    const { command } = await startLocal(1, path, await localBasePort(1));
    command.child.kill('SIGTERM');
    await command.ended;
    assert.ok(ignoresAll(join(path, 'node-1')));
  },
};

for (const [name, create] of Object.entries(CREATORS)) {
  test(`${name} writes a .gitignore into a new directory, and none into its parent`, async () => {
    const parent = join(temporaryDirectory(), 'parent');
    await create(join(parent, 'data'));
    assert.ok(ignoresAll(join(parent, 'data')));
    assert.not.ok(fs.existsSync(join(parent, 'data', '.npmignore')));
    assert.equal(fs.readdirSync(parent), ['data']);
  });

  test(`${name} keeps an existing .gitignore`, async () => {
    const path = temporaryDirectory();
    fs.writeFileSync(fileIn(path), 'mine');
    await create(path);
    assert.is(fs.readFileSync(fileIn(path), 'utf8'), 'mine');
    assert.not.ok(fs.existsSync(join(path, '.npmignore')));
  });
}

test("ignores only the store's own folders beside the user's files", async () => {
  for (const name of ['app.js', '.git']) {
    const path = temporaryDirectory();
    fs.writeFileSync(join(path, name), '');
    await openAndClose(path);
    assert.not.ok(ignoresAll(path), name);
    assert.match(fs.readFileSync(fileIn(path), 'utf8'), /^\/log\/$/m);
  }
});

test('writes a .gitignore into an empty volume, and not again once it is deleted', async () => {
  const path = temporaryDirectory();
  fs.mkdirSync(join(path, 'lost+found'));
  await openAndClose(path);
  assert.ok(ignoresAll(path));
  fs.rmSync(fileIn(path));
  await openAndClose(path);
  assert.not.ok(fs.existsSync(fileIn(path)));
});

test('restores into a directory that keeps only the hidden files of an earlier store', async () => {
  const path = temporaryDirectory();
  await openAndClose(path);
  for (const name of fs.readdirSync(path))
    if (!name.startsWith('.')) fs.rmSync(join(path, name), { recursive: true });
  fs.writeFileSync(join(path, '.npmignore'), 'mine');
  await CREATORS['kvorum restore']!(path);
  assert.is(fs.readFileSync(join(path, '.npmignore'), 'utf8'), 'mine');
});

test.after(killAll);
test.run();
