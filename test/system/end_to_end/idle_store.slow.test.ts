/**
 * Checks that a program that never closes its store exits cleanly, but only after its pending calls complete.
 */
import { spawn } from 'node:child_process';
import * as assert from 'uvu/assert';
import { open } from '../../../src/embedded/open.ts';
import { freePorts } from '../../support/free_ports.ts';
import { killAll, serve, temporaryDirectory, UNMEASURED_INDEX } from '../../support/processes.ts';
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

test.after(killAll);

test.run();
