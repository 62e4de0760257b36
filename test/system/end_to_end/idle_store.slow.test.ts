/**
 * Checks that a program that never closes its store exits cleanly, but only after its pending calls complete.
 */
import { spawn } from 'node:child_process';
import { readdirSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { open } from '../../../src/embedded/open.ts';
import { startServer } from '../../../src/index.ts';
import { freePorts } from '../../support/free_ports.ts';
import { killAll, kvorum, serve, temporaryDirectory, UNMEASURED_INDEX } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const LIMIT_MS = 20_000;

/** Runs a program that leaves the store open. Fails if the program does not exit. */
async function run(program: string, path: string): Promise<string> {
  const source = `import { connect, open } from ${JSON.stringify(UNMEASURED_INDEX)};\nconst path = ${JSON.stringify(path)};\n${program}`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', source], { timeout: LIMIT_MS });
  let [output, errors] = ['', ''];
  child.stdout.on('data', (chunk) => {
    output += chunk;
  });
  child.stderr.on('data', (chunk) => {
    errors += chunk;
  });
  const [code, signal] = await new Promise<[number | null, string | null]>((resolve) =>
    child.on('close', (...how) => resolve(how)),
  );
  assert.equal([code, signal, errors], [0, null, '']);
  return output;
}

test('an idle open store does not keep the process alive', async () => {
  const path = `${temporaryDirectory()}/store`;
  assert.is(await run(`await open({ path }); console.log('opened');`, path), 'opened\n');
  assert.is(await run(`await open({ memory: true, readers: 1 }); console.log('opened');`, path), 'opened\n');
});

test('a process exits without a warning when it never iterates its watches', async () => {
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const node = await serve({ data: `${temporaryDirectory()}/node`, clientPort, peerPort });
  const program = `
    for (const store of [await open({ memory: true }), await connect({ endpoints: ['${node.endpoint}'] })]) {
      store.watch({ prefix: '' });
      store.watch({ fromRevision: -1 });
      store.watch({ signal: AbortSignal.abort() });
      store.election('office').observe();
      await store.put('key', 'x');
      store.watch({ key: 'key' });
    }
    console.log('done');`;
  assert.is(await run(program, ''), 'done\n');
  await node.command.stop();
});

test('a process exits during background storage work without losing acknowledged writes', async () => {
  const path = `${temporaryDirectory()}/store`;
  const program = `
    const config = { storage: { durability: 'relaxed', memtableSizeBytes: 1024 * 1024 } };
    const store = await open({ path, config });
    const writes = [];
    for (let i = 0; i < 20_000; i++)
      writes.push(store.put('key/' + i, 'v'.repeat(1_000), { timeoutMs: ${LIMIT_MS} }));
    Promise.all(writes).then(() => console.log('all written'));`;
  assert.is(await run(program, path), 'all written\n');
  const store = await open({ path });
  assert.is(await store.count({ prefix: 'key/' }), 20_000);
  await store.close();
});

test('keeps the process alive while it waits for a lock, watch events or a reader', async () => {
  const path = `${temporaryDirectory()}/store`;
  const lock = `
    const store = await open({ path });
    const lock = await store.lock('job');
    setTimeout(() => lock.release(), 300);
    await store.lock('job').then((next) => next.release());
    console.log('had it');`;
  assert.is(await run(lock, path), 'had it\n');
  const watch = `
    const store = await open({ path });
    const stop = new AbortController();
    setTimeout(() => store.put('seen', '1'), 300);
    for await (const event of store.watch({ key: 'seen' })) { console.log(event.type); break; }
    await store.lock('late', { timeoutMs: 100 });
    store.lock('late', { timeoutMs: 100 }).catch((error) => { console.log(error.code); process.exit(); });`;
  assert.is(await run(watch, path), 'put\nTIMEOUT\n');
});

test('an idle client does not keep the process alive, but a pending call or watch does', async () => {
  const [clientPort, peerPort] = await freePorts(2);
  const data = `${temporaryDirectory()}/node`;
  const node = await serve({ data, clientPort: clientPort!, peerPort: peerPort! });
  const connected = `const store = await connect({ endpoints: ['${node.endpoint}'] });`;
  assert.is(await run(`${connected} await store.put('a', '1'); console.log('done');`, data), 'done\n');
  const pending = `${connected}
    const other = await connect({ endpoints: ['${node.endpoint}'] });
    const lock = await other.lock('job');
    setTimeout(() => lock.release(), 300).unref();
    const snapshot = await store.snapshot();
    for await (const chunk of snapshot.chunks);
    await store.lock('job').then((next) => next.release());
    console.log('had it');`;
  assert.is(await run(pending, data), 'had it\n');
  assert.is(
    await run(
      `${connected} for await (const { type } of store.watch({ fromRevision: 1 })) { console.log(type); break; }`,
      data,
    ),
    'put\n',
  );
  const unread = `${connected} await store.snapshot(); await store.close(); console.log('closed');`;
  assert.is(await run(unread, data), 'closed\n');
  await node.command.stop();
});

/** Goes on after `beforeExit`, as AWS Lambda does with a handler that takes a callback. */
const calls = (opening: string, count = 3): string => `
  const store = await ${opening};
  let left = ${count};
  const next = () => left-- > 0 && store.increment('n').then((n) =>
    process.once('beforeExit', () => setTimeout(() => (console.log(n), next()), 5)));
  next();`;

test('keeps a store open, with its backup, when the program goes on after beforeExit', async () => {
  const root = temporaryDirectory();
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const node = await serve({ data: `${root}/node`, clientPort, peerPort });
  const relaxed = "config: { storage: { durability: 'relaxed', relaxedFlushMs: 10_000 } }";
  for (const [at, options] of [
    '',
    relaxed,
    'shared: true',
    'readers: 1',
    "backup: { to: path + '.b' }",
  ].entries()) {
    const path = `${root}/${at}`;
    assert.is(await run(calls(`open({ path, ${options} })`), path), '1\n2\n3\n', options);
    assert.equal(
      readdirSync(path).filter((name) => /^LOCK|\.sock$/.test(name)),
      [],
    );
    await using store = await open({ path });
    assert.is(await store.increment('n'), 4);
  }
  assert.is((await kvorum(['restore', '--from', `${root}/4.b`, '--data', `${root}/restored`])).status, 0);
  assert.is((await kvorum(['--data', `${root}/restored`, 'get', 'n'])).stdout.trim(), '3');
  assert.is(await run(calls('open({ memory: true })'), ''), '1\n2\n3\n');
  assert.is(await run(calls(`connect({ endpoints: ['${node.endpoint}'] })`), ''), '1\n2\n3\n');
  assert.is(await run(calls(`open({ path, join: '${node.endpoint}' })`), `${root}/replica`), '4\n5\n6\n');
  await node.command.stop();
});

test("keeps the write of a program's own beforeExit listener, which may also close the store", async () => {
  const path = temporaryDirectory();
  const opened = "const store = await open({ path, config: { storage: { durability: 'relaxed' } } });";
  await run(`${opened} process.once('beforeExit', () => store.increment('n'));`, path);
  await run(
    `${opened} process.once('beforeExit', () => store.increment('n').then(() => store.close()));`,
    path,
  );
  await using store = await open({ path });
  assert.is(await store.increment('n'), 3);
});

test('ends the session of a program that never closes its client', async () => {
  const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
  await using server = await startServer({ path: temporaryDirectory(), config });
  await server.whenLed();
  const { appliedIndex } = server.service.status();
  await run(`await (await connect({ endpoints: ['${server.clientAddress}'] })).put('a', 'b');`, '');
  await server.store.get('a');
  // The session opens, writes and ends.
  assert.ok(server.service.status().appliedIndex >= appliedIndex + 3);
});

test('lets the process open a directory whose store a worker thread has never closed', async () => {
  const program = `
    const { Worker } = await import('node:worker_threads');
    const code = \`import(${JSON.stringify(UNMEASURED_INDEX)}).then(async ({ open }) =>
      (await open({ path: \${JSON.stringify(path)} })).increment('n'))\`;
    await new Promise((resolve) => new Worker(code, { eval: true, execArgv: [] }).on('exit', resolve));
    console.log(await (await open({ path })).increment('n'));`;
  assert.is(await run(program, temporaryDirectory()), '2\n');
});

test('emits no beforeExit while a call or a watch is pending, however the store was opened', async () => {
  const root = temporaryDirectory();
  const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } };
  await using server = await startServer({ path: `${root}/node`, config });
  await server.whenLed();
  const work = `
    process.once('beforeExit', () => console.log('beforeExit'));
    const { revision } = await store.put('brief', 'x', { ttlMs: 200 });
    await store.get('brief', { level: 'linearizable' });
    for await (const event of store.watch({ key: 'brief', fromRevision: revision + 1 })) break;
    await store.leases.list();
    for await (const chunk of (await store.snapshot()).chunks);
    await (await store.lock('job')).release();
    console.log('done');`;
  for (const options of [
    'memory: true',
    'path',
    'path, shared: true',
    `memory: true, join: '${server.clientAddress}'`,
  ])
    assert.is(
      await run(`const store = await open({ ${options} }); ${work}`, `${root}/store`),
      'done\nbeforeExit\n',
      options,
    );
});

test('ends a program with a backup while an unreferenced timer keeps writing', async () => {
  const program = `
    const store = await open({ path, backup: { to: path + '.b' } });
    setInterval(() => store.increment('beats'), 20).unref();
    await store.put('work', 'done');`;
  const path = `${temporaryDirectory()}/store`;
  await run(program, path);
  assert.is((await kvorum(['restore', '--from', `${path}.b`, '--data', `${path}.r`])).status, 0);
  assert.is((await kvorum(['--data', `${path}.r`, 'get', 'work'])).stdout, 'done');
});

test.after(killAll);

test.run();
