/** Tests the continuous backup of an embedded store by restoring it. */
import { cpSync, existsSync, renameSync, writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { WANTED } from '../../../src/backup/archive/archive_format.ts';
import { ArchiveLease } from '../../../src/backup/archive/archive_lease.ts';
import { DirectoryTarget } from '../../../src/backup/targets/directory_target.ts';
import { messageOf } from '../../../src/foundation/errors.ts';
import { type BackupOptions, open, type Store, stringCodec } from '../../../src/index.ts';
import { S3Stub } from '../../backup/s3_stub.ts';
import { rejects } from '../../support/outcomes.ts';
import {
  Command,
  killAll,
  kvorum,
  reuseCommandProcess,
  temporaryDirectory,
} from '../../support/processes.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { test } from '../../support/suite.ts';
import { testPorts } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { participant } from './participants.ts';

reuseCommandProcess();

const LIMIT_MS = 30_000;
const STATUS_POLL_MS = 200;
const MIB = 1024 * 1024;

function places(): { path: string; to: string } {
  const directory = temporaryDirectory();
  return { path: `${directory}/data`, to: `${directory}/backup` };
}

async function restored(to: string, key: string, ...more: string[]): Promise<string | undefined> {
  const { path } = places();
  const { status, stderr } = await kvorum(['restore', '--from', to, '--data', path, ...more]);
  assert.is(status, 0, stderr);
  await using store = await open({ path, codec: stringCodec });
  return await store.get(key);
}

async function statusOf(to: string): Promise<{ ranges: { to: { revision: number } }[]; gaps: unknown[] }> {
  return JSON.parse((await kvorum(['backup', 'status', '--to', to, '--json'])).stdout || '{"ranges":[]}');
}

async function archived(to: string, revision: number): Promise<void> {
  const isArchived = async (): Promise<boolean> => {
    await sleep(STATUS_POLL_MS);
    return ((await statusOf(to)).ranges.at(-1)?.to.revision ?? 0) >= revision;
  };
  await until(isArchived, 'the backup', LIMIT_MS);
}

test('archives the last write when a short program ends without closing its store', async () => {
  const { path, to } = places();
  const encryptKeyFile = `${to}.key`;
  writeFileSync(encryptKeyFile, 'ab'.repeat(32), { mode: 0o600 });
  const backup = { to, compress: true, encryptKeyFile };
  for (const shared of [false, true]) {
    const program = await participant('put', { path, shared, backup });
    const { status, stderr } = await program.ended;
    assert.equal([status, stderr], [0, '']);
    assert.is(await restored(to, 'by', '--encrypt-key-file', encryptKeyFile), String(program.pid));
  }
});

test('admits a guest with a backup only if the owner archives to that location', async () => {
  const { path, to } = places();
  const options = { path, shared: true, backup: { to }, logger: new RecordedLogger() };
  {
    await using script = await open({ path, shared: true });
    assert.match((await rejects(open(options), 'CONFIG_INVALID')).message, 'give it the same `backup`');
    await script.put('a', 'the owner goes on');
  }
  const stores = await Promise.all([open(options), open(options), open(options)]);
  await Promise.all(stores.map((store) => store.close()));
  assert.equal(options.logger.messagesAt('warn'), []);
  assert.is(await restored(to, 'a'), 'the owner goes on');
});

test('goes on at once and without a gap when the owner is killed', async () => {
  const { path, to } = places();
  const backup = { to, logEveryMs: 50 };
  const owner = await participant('stay', { path, backup });
  const guest = await open({ path, shared: true, backup: { ...backup, keepMs: Number.POSITIVE_INFINITY } });
  await archived(to, (await guest.put('a', 'first')).revision);
  const { revision } = await guest.put('a', 'before');
  await owner.stop('SIGKILL');
  await archived(to, (await guest.put('a', 'after')).revision);
  await Promise.all([guest.put('a', 'last'), guest.close()]);
  const { ranges, gaps } = await statusOf(to);
  assert.equal([ranges.length, gaps], [1, []]);
  assert.is(await restored(to, 'a'), 'last');
  assert.is(await restored(to, 'a', '--revision', String(revision)), 'before');
});

test("archives a guest's writes by its close, while the owner runs and when it is killed", async () => {
  const { path, to } = places();
  const backup = { to, logEveryMs: 3_600_000 };
  const owner = await participant('stay', { path, backup });
  const logger = new RecordedLogger();
  for (const value of ['runs', 'killed']) {
    const guest = await open({ path, shared: true, backup, logger });
    await guest.put('a', value);
    if (value === 'killed') await owner.stop('SIGKILL');
    await guest.close();
    assert.is(await restored(to, 'a'), value);
  }
  assert.equal(logger.messagesAt('error'), []);
});

test('archives the last write by the close when `backup start --data` holds the lease', async () => {
  const { path, to } = places();
  const first = await open({ path, shared: true });
  const archiver = new Command(['backup', 'start', '--data', path, '--to', to, '--log-every', '1h']);
  await until(() => archiver.stderr.includes('archived a snapshot'), 'a snapshot', LIMIT_MS);
  await first.close();
  const logger = new RecordedLogger();
  const store = await open({ path, shared: true, backup: { to }, logger });
  await store.put('a', 'last');
  await store.close();
  await archiver.stop('SIGKILL');
  assert.equal(logger.messagesAt('error'), []);
  assert.is(await restored(to, 'a'), 'last');
});

test('archives the last write by the close when an ended process has kept the lease', async () => {
  const { path, to } = places();
  await (await open({ path, backup: { to } })).close();
  const clock = { ...testPorts.clock, wallMs: () => 0, monotonicMs: () => 0 };
  const ended = { id: 'ended', holder: 'db1:1', ttlMs: 60_000, clock, onDamage: assert.unreachable };
  await new ArchiveLease({ ...ended, target: new DirectoryTarget(to, testPorts) }).tryAcquire(true);
  const logger = new RecordedLogger();
  const store = await open({ path, logger, backup: { to } });
  await store.put('a', 'last');
  const closed = store.close();
  await until(() => existsSync(`${to}/${WANTED}`), 'the wait for the holder', LIMIT_MS);
  const now = performance.now.bind(performance);
  performance.now = () => now() + 50_000;
  await closed.finally(() => {
    performance.now = now;
  });
  assert.equal(logger.messagesAt('error'), []);
  assert.is(await restored(to, 'a'), 'last');
});

test('closes without an error when the last owner did not record its first snapshot', async () => {
  const { path, to } = places();
  const { release } = ArchiveLease.prototype;
  // As a kill between the snapshot and the next renewal leaves the lease.
  ArchiveLease.prototype.release = function (progress) {
    return release.call(this, progress && { ...progress, snapshotIndex: 0 });
  };
  try {
    await (await open({ path, backup: { to } })).close();
  } finally {
    ArchiveLease.prototype.release = release;
  }
  const logger = new RecordedLogger();
  await (await open({ path, logger, backup: { to } })).close();
  assert.equal(logger.messagesAt('error'), []);
});

test('follows the application across a restart when `backup start --data` runs beside it', async () => {
  const { path, to } = places();
  let store = await open({ path, shared: true });
  const archiver = new Command(['backup', 'start', '--data', path, '--to', to, '--log-every', '50ms']);
  await archived(to, (await store.put('a', 'first')).revision);
  await store.close();
  store = await open({ path });
  await store.put('b', 'unshared');
  await store.close();
  store = await open({ path, shared: true });
  await archived(to, (await store.put('a', 'second')).revision);
  assert.is((await archiver.stop()).status, 0);
  await store.close();
  assert.is(await restored(to, 'b'), 'unshared');
});

/** Closes a store while each write of a slow object takes `putMs`. */
async function closeWithSlowPuts(
  isSlow: (name: string, bytes: Uint8Array) => boolean,
  putMs: number,
  write?: (store: Store, logger: RecordedLogger) => Promise<void>,
): Promise<{ errors: string[]; to: string }> {
  const { path, to } = places();
  const logger = new RecordedLogger();
  const { put } = DirectoryTarget.prototype;
  const now = performance.now.bind(performance);
  let skippedMs = 0;
  let isClosing = false;
  performance.now = () => now() + skippedMs;
  DirectoryTarget.prototype.put = async function (name, bytes) {
    if (isSlow(name, bytes)) {
      await until(() => isClosing);
      skippedMs += putMs;
      // Lets `close` look at the clock.
      await sleep(30);
    }
    return put.call(this, name, bytes);
  };
  try {
    const store = await open({ path, logger, backup: { to, logEveryMs: 1 } });
    await write?.(store, logger);
    await store.put('a', 'last');
    const closed = store.close();
    isClosing = true;
    await closed;
  } finally {
    DirectoryTarget.prototype.put = put;
    performance.now = now;
  }
  return { errors: logger.messagesAt('error'), to };
}

function closeWithSlowLog(putMs: number): Promise<{ errors: string[]; to: string }> {
  let newest = '';
  const isSlow = (name: string, bytes: Uint8Array): boolean => {
    // A merge of earlier segments runs beside the log, and would move the clock a second time.
    if (bytes.length < MIB || name <= newest) return false;
    newest = name;
    return true;
  };
  return closeWithSlowPuts(isSlow, putMs, async (store, logger) => {
    await until(() => logger.messagesAt('info').includes('archived a snapshot'), 'a snapshot', LIMIT_MS);
    for (let count = 0; count < 8; count++) await store.put('large', new Uint8Array(MIB));
  });
}

test('archives the last write when the first snapshot takes over 30 seconds at close', async () => {
  const { errors, to } = await closeWithSlowPuts((name) => name.endsWith('.part'), 40_000);
  assert.equal(errors, []);
  assert.is(await restored(to, 'a'), 'last');
});

test('archives the last write when the log takes over 30 seconds at close', async () => {
  const { errors, to } = await closeWithSlowLog(20_000);
  assert.equal(errors, []);
  assert.is(await restored(to, 'a'), 'last');
});

test('logs an error, and closes the store, when the backup makes no progress for 30 seconds', async () =>
  assert.match((await closeWithSlowLog(40_000)).errors.join(), 'before its last writes are in the backup'));

/** Replaces the backup with a file, which not even root can write to as a directory. */
function takeAway(to: string): void {
  renameSync(to, `${to}.away`);
  writeFileSync(to, '');
}

test('logs an error, and closes the store, when the last writes cannot be archived', async () => {
  const { path, to } = places();
  const logger = new RecordedLogger();
  const store = await open({ path, logger, backup: { to } });
  await until(() => logger.messagesAt('info').includes('archived a snapshot'), 'a snapshot', LIMIT_MS);
  takeAway(to);
  await store.put('a', 'not archived');
  await store.close();
  assert.match(logger.messagesAt('error').join(), /the backup to .* has stopped/);
  assert.not.match(logger.messagesAt('info').join(), 'archived everything');
});

test('exits with status 1 when `backup start` stops with writes that it cannot archive', async () => {
  const { path, to } = places();
  await using store = await open({ path, shared: true });
  const archiver = new Command(['backup', 'start', '--data', path, '--to', to, '--log-every', '50ms']);
  await until(() => archiver.stderr.includes('archived a snapshot'), 'a snapshot', LIMIT_MS);
  takeAway(to);
  await store.put('a', 'not archived');
  await until(() => archiver.stderr.includes('cannot write to the archive'), 'a failed write', LIMIT_MS);
  const { status, stderr } = await archiver.stop();
  assert.is(status, 1);
  assert.match(stderr, /the backup may be incomplete.*\n.*Check that the backup location/);
});

test('rejects an undefined key file instead of writing a plaintext backup', async () => {
  const { path, to } = places();
  await rejects(open({ path, backup: { to, encryptKeyFile: undefined as never } }), 'INVALID_ARGUMENT');
});

test('refuses to open when the archive needs another key', async () => {
  const { path, to } = places();
  const encryptKeyFile = `${to}.key`;
  writeFileSync(encryptKeyFile, 'ab'.repeat(32), { mode: 0o600 });
  await (await open({ path, backup: { to, encryptKeyFile } })).close();
  writeFileSync(encryptKeyFile, 'cd'.repeat(32));
  for (const backup of [{ to, encryptKeyFile }, { to }])
    await rejects(open({ path, backup }), 'CONFIG_INVALID');
  await (await open({ path })).close();
});

test('refuses to open when the backup location is unusable, and creates no store', async () => {
  const { path, to: obstacle } = places();
  writeFileSync(obstacle, 'a file');
  for (const shared of [false, true])
    await rejects(open({ path, shared, backup: { to: `${obstacle}/inside` } }), 'UNAVAILABLE');
  assert.not.ok(existsSync(path));
});

test('refuses to open with a wrong bucket, wrong credentials or no right to write there', async () => {
  const stub = await S3Stub.start();
  const { path } = places();
  const { env } = process;
  const openAt = (bucket: string, more = {}) => {
    process.env = { ...stub.env, ...more };
    return open({ path, backup: { to: `s3://${bucket}/app` } });
  };
  const refusalOf = (opening: Promise<Store>) =>
    opening.then((store) => store.close().then(() => ''), messageOf);
  try {
    assert.match(await refusalOf(openAt('other')), /NoSuchBucket.*create the bucket/);
    assert.match(await refusalOf(openAt('bucket', { AWS_SECRET_ACCESS_KEY: 'wrong' })), 'check backup.to');
    stub.fault = ({ method }) => (method === 'PUT' ? [403, 'AccessDenied'] : 'none');
    assert.match(await refusalOf(openAt('bucket')), 'AccessDenied');
    assert.not.ok(existsSync(path));
    stub.fault = () => 'none';
    assert.is(await refusalOf(openAt('bucket')), '');
  } finally {
    process.env = env;
    await stub.stop();
  }
});

test("refuses another store's archive, and continues that of a restored store's origin", async () => {
  const { path, to } = places();
  const [empty, other, copy, successor] = [1, 2, 3, 4].map(() => places().path) as [
    string,
    string,
    string,
    string,
  ];
  const refusalAt = async (path: string) =>
    (await rejects(open({ path, backup: { to } }), 'CONFIG_INVALID')).message;
  for (const one of [path, other]) await (await open({ path: one })).close();
  cpSync(path, copy, { recursive: true });
  {
    await using store = await open({ path, backup: { to, logEveryMs: 1 } });
    await archived(to, (await store.put('a', 'original')).revision);
    assert.match(await refusalAt(copy), 'another store or a copy');
  }
  assert.match(await refusalAt(other), 'the backup of another store');
  assert.match(await refusalAt(empty), 'kvorum restore');
  assert.not.ok(existsSync(empty));
  assert.is((await kvorum(['restore', '--from', to, '--data', successor])).status, 0);
  {
    await using store = await open({ path: successor, backup: { to } });
    await store.put('a', 'restored');
  }
  assert.match(await refusalAt(path), 'has continued there');
  assert.is(await restored(to, 'a'), 'restored');
});

test('refuses wrong backup options before it creates anything', async () => {
  const { path, to } = places();
  const wrong = [to, {}, { to: 's3:/bucket' }, { to: `${path}/b` }, { to, keepMs: 7 }, { to, keepms: 9_000 }];
  for (const backup of wrong)
    await rejects(open({ path, backup: backup as BackupOptions }), 'INVALID_ARGUMENT');
  await rejects(open({ memory: true, backup: { to } }), 'INVALID_ARGUMENT');
  assert.not.ok(existsSync(path) || existsSync(to));
});

test.after(killAll);

test.run();
