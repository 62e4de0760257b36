/** Tests `open({ shared: true })`: joining, takeovers, exits and refusals. */

import { existsSync, mkdirSync, readdirSync, renameSync, rmSync, statSync } from 'node:fs';
import { Worker } from 'node:worker_threads';
import * as assert from 'uvu/assert';
import { DirectorySocket, lastHeartbeatMs } from '../../../src/embedded/processes/directory_socket.ts';
import { type OpenOptions, open, stringCodec } from '../../../src/index.ts';
import { enableRoot } from '../../support/accounts.ts';
import { rejects } from '../../support/outcomes.ts';
import { killAll, temporaryDirectory } from '../../support/processes.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { test } from '../../support/suite.ts';
import { pending, until } from '../../support/waiting.ts';
import { ownerOf, participant } from './participants.ts';

const newPath = (): string => `${temporaryDirectory()}/data`;
const share = (path: string, more: OpenOptions = {}) =>
  open({ path, shared: true, ...more, keys: 'utf8', codec: stringCodec });

test('serves all openers through a private socket when they start at once on a long path', async () => {
  const path = `${newPath()}/${'long'.repeat(40)}`;
  const stores = await Promise.all([1, 2, 3, 4].map(() => share(path)));
  assert.is(statSync(`${path}/shared.sock`).mode & 0o777, 0o600);
  for (const [at, store] of stores.entries()) {
    assert.is(await store.increment('n'), at + 1);
    await store.close();
  }
  assert.equal(
    readdirSync(path).filter((name) => name.startsWith('shared')),
    [],
  );
});

test('keeps a guest waiting beyond a minute while the owner is starting', async () => {
  const path = newPath();
  await (await share(path)).close();
  const starting = await DirectorySocket.bind(path, 'program');
  const heartbeat = async (): Promise<void> => {
    const before = lastHeartbeatMs(path);
    await until(() => lastHeartbeatMs(path) !== before);
  };
  const guest = share(path);
  await heartbeat();
  await heartbeat();
  const now = performance.now.bind(performance);
  performance.now = () => now() + 61_000;
  try {
    await heartbeat();
    assert.ok(await pending(guest));
    starting.close();
    await (await guest).close();
  } finally {
    performance.now = now;
    starting.close();
  }
});

test('shares with a second copy of the package and with a worker thread', async () => {
  const path = newPath();
  await using store = await share(path);
  const packed = new URL('../../../esm/index.js', import.meta.url).href;
  const copy: { open: typeof open } = await import(packed);
  await using second = await copy.open({ path, shared: true });
  await second.increment('n');
  const code = `import(${JSON.stringify(packed)}).then(async ({ open }) =>
    (await open({ path: ${JSON.stringify(path)}, shared: true })).increment('n'))`;
  const worker = new Worker(code, { eval: true });
  assert.is(await new Promise((resolve, reject) => worker.on('exit', resolve).on('error', reject)), 0);
  assert.is(await store.get('n'), '2');
});

for (const end of ['close', 'kill'] as const)
  test(`applies writes once and in order, and keeps watches, leases and locks, after the owner's ${end}`, async () => {
    const path = newPath();
    const owner = end === 'kill' ? await participant('stay', { path }) : await share(path);
    await using one = await share(path);
    await using other = await share(path);
    const lease = await one.leases.grant({ ttlMs: 60_000 });
    await one.put('leased', 'yes', { lease: lease.id });
    const lock = await one.lock('lock');
    const waiter = other.lock('lock');
    // If an assertion fails, closing the store rejects it, which must not hide that failure.
    void Promise.allSettled([waiter]);
    const seen: string[] = [];
    const watch = other.watch({ prefix: 'n/' });
    const watching = (async () => {
      for await (const { key, value } of watch) if (seen.push(`${key} ${value}`) && key === 'n/end') return;
    })();
    let isDone = false;
    const counts = [one, other].map(async (store, at) => {
      const sums: Promise<number>[] = [];
      // Always has writes in flight.
      while (!isDone) if (sums.push(store.increment(`n/${at}`)) > 8) await sums.at(-8);
      return Promise.all(sums);
    });
    await until(() => seen.length > 50);
    await ('close' in owner ? owner.close() : owner.stop('SIGKILL'));
    const before = seen.length;
    await until(() => seen.length > before + 300);
    isDone = true;
    const sums = await Promise.all(counts);
    await one.put('n/end', '');
    await watching;
    for (const [at, own] of sums.entries()) {
      const expected = own.map((_, i) => i + 1);
      assert.equal(
        own.toSorted((a, b) => a - b),
        expected,
      );
      const events = seen.filter((line) => line.startsWith(`n/${at}`));
      assert.equal(
        events,
        expected.map((sum) => `n/${at} ${sum}`),
      );
      assert.equal(own, expected);
    }
    assert.is(ownerOf(path), process.pid);
    assert.ok(await pending(waiter));
    assert.not.ok(lock.signal.aborted);
    await lock.release();
    await (await waiter).release();
    assert.is(await other.get('leased'), 'yes');
    await other.leases.revoke(lease.id);
    assert.is(await one.get('leased'), undefined);
  });

test("completes a guest's writes when it closes without awaiting them", async () => {
  const path = newPath();
  await using owner = await share(path);
  const guest = await share(path);
  await Promise.all([guest.put('a', '1'), guest.close()]);
  assert.is(await owner.get('a'), '1');
});

test('times out and does not take over while the owner is paused', async () => {
  const path = newPath();
  const owner = await participant('stay', { path });
  await using guest = await share(path);
  await guest.put('a', '1');
  owner.child.kill('SIGSTOP');
  assert.ok((await rejects(guest.put('b', '1', { timeoutMs: 300 }), 'TIMEOUT')).maybeApplied);
  assert.is(ownerOf(path), owner.pid);
  owner.child.kill('SIGCONT');
  assert.is(await guest.get('a'), '1');
  await owner.stop();
});

test('lets an idle guest exit, and an owner whose guests keep it busy', async () => {
  const path = newPath();
  const owner = await participant('until-done', { path });
  const idle = await participant('put', { path });
  assert.is((await idle.ended).status, 0);
  const guests = await Promise.all([1, 2, 3, 4].map(() => share(path)));
  let writes = 0;
  const load = [...guests, ...guests, ...guests, ...guests].map(async (guest) => {
    for (; owner.child.exitCode === null && owner.child.signalCode === null; writes++)
      await guest.increment('n');
  });
  await until(() => writes > 100);
  await guests[0]!.put('done', '');
  await until(() => owner.child.exitCode === 0, 'the exit of the owner');
  await Promise.all(load);
  assert.is(await guests[1]!.get('n'), String(writes));
  await Promise.all(guests.map((guest) => guest.close()));
});

test('opens a directory when a killed owner has left its socket', async () => {
  const path = newPath();
  await (await participant('stay', { path })).stop('SIGKILL');
  assert.ok(existsSync(`${path}/shared.sock`));
  await using _owner = await share(path);
  await using guest = await share(path);
  assert.is(await guest.increment('n'), 1);
});

test('does not create a store again when the directory was removed', async () => {
  const path = newPath();
  const logger = new RecordedLogger();
  const owner = await participant('stay', { path });
  await using guest = await share(path, { logger });
  // The running owner may add a file meanwhile, so the directory leaves its place in one step.
  renameSync(path, `${path}.removed`);
  rmSync(`${path}.removed`, { recursive: true });
  await owner.stop('SIGKILL');
  await until(() => logger.messagesAt('error').length > 0);
  await rejects(guest.get('a', { timeoutMs: 100 }), 'UNAVAILABLE');
  assert.not.ok(existsSync(path));
});

test("applies the owner's limits, and gives guests full rights, when settings and users differ", async () => {
  const path = newPath();
  await using owner = await share(path, { config: { limits: { maxValueBytes: 1_024 } } });
  await enableRoot(owner, 'a long password');
  await using guest = await share(path);
  await guest.put('a', 'small');
  await rejects(guest.put('a', 'x'.repeat(2_000)), 'VALUE_TOO_LARGE');
});

test('names the remedy when only one of two openers asks for sharing', async () => {
  const path = newPath();
  await using _alone = await open({ path });
  const { message, details } = await rejects(open({ path }), 'LOCKED');
  assert.match(message, /`shared: true`.*`globalThis`/);
  assert.is(details['heldByThisProcess'], true);
  assert.match((await rejects(share(path), 'LOCKED')).message, /does not share it/);
  const other = newPath();
  const owner = await participant('stay', { path: other });
  assert.match(
    (await rejects(open({ path: other }), 'LOCKED')).message,
    /`shared: true` to every open[^`]*$/,
  );
  await owner.stop();
});

test('refuses options that cannot be shared, and creates nothing', async () => {
  const path = newPath();
  await rejects(open({ memory: true, shared: true }), 'INVALID_ARGUMENT');
  await rejects(share(path, { readers: 1 }), 'INVALID_ARGUMENT');
  await rejects(share(path, { config: { storage: { durability: 'relaxed' } } }), 'CONFIG_INVALID');
  assert.not.ok(existsSync(path));
});

test('warns and works alone when the socket cannot be created', async () => {
  const path = newPath();
  await (await open({ path })).close();
  mkdirSync(`${path}/shared.sock/in the way`, { recursive: true });
  const logger = new RecordedLogger();
  const store = await open({ path, shared: true, logger });
  await store.put('a', 'b');
  await store.close();
  assert.match(JSON.stringify(logger.lines), 'KVORUM_NO_SOCKET');
  await (await open({ path })).close();
});

test.after(killAll);

test.run();
