/** Tests the backup of a store that programs open and close at once, and of one with a damaged value. */
import { readdirSync, readFileSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { readArchive } from '../../../src/backup/archive/archive_reader.ts';
import { openTarget } from '../../../src/backup/targets/open_target.ts';
import { messageOf } from '../../../src/foundation/errors.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { open } from '../../../src/index.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../../support/processes.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { test } from '../../support/suite.ts';

reuseCommandProcess();

const KIB = 1024;
const DAY_MS = 86_400_000;

const filesIn = (path: string): string[] =>
  readdirSync(path, { recursive: true })
    .map((name) => `${path}/${name}`)
    .filter((file) => statSync(file).isFile());

const archiveAt = async (to: string) => readArchive(await openTarget(to, { ports: realPorts(), env: {} }));

test('takes snapshots, prunes the archive and truncates the log across nightly runs', async () => {
  const [path, to] = [temporaryDirectory(), temporaryDirectory()];
  const config = { storage: { segmentSizeBytes: 256 * KIB, preallocateBytes: 16 * KIB } };
  const logger = new RecordedLogger();
  const { now } = Date;
  try {
    for (let day = 0; day < 12; day++) {
      Date.now = () => now() + day * DAY_MS;
      await using store = await open({ path, config, logger, backup: { to, keepMs: DAY_MS } });
      await store.put('page', `${day}`.padEnd(300 * KIB));
    }
  } finally {
    Date.now = now;
  }
  const { stretches, generations } = (await archiveAt(to)).coverage;
  assert.equal([generations.length, stretches.length, logger.messagesAt('error')], [1, 1, []]);
  const { snapshots, segments } = stretches[0]!;
  const logBytes = filesIn(`${path}/log`).reduce((sum, file) => sum + statSync(file).size, 0);
  assert.equal(
    {
      isRecent: snapshots.at(-1)!.timeMs > now() + 9 * DAY_MS,
      isPruned: segments.length < 7,
      isCut: logBytes < 1_600 * KIB,
    },
    { isRecent: true, isPruned: true, isCut: true },
  );
});

test('merges the segments of many runs, and takes no snapshot before its time', async () => {
  const [path, to] = [temporaryDirectory(), temporaryDirectory()];
  for (let run = 0; run < 19; run++) {
    await using store = await open({ path, backup: { to } });
    await store.put('run', `${run}`);
  }
  const { snapshots, segments } = (await archiveAt(to)).coverage.stretches[0]!;
  assert.is(snapshots.length, 1);
  assert.ok(segments.length < 8, `${segments.length} segments`);
});

test('names a damaged key in a backup and an export, and both succeed after the salvage', async () => {
  const [path, to, restored] = [temporaryDirectory(), temporaryDirectory(), temporaryDirectory()];
  {
    await using store = await open({ path, backup: { to } });
    for (const key of ['kept', 'victim', 'weal']) await store.put(key, `<${key}>`.padEnd(5_000));
    await store.maintenance.compact((await store.put('last', '')).revision, { physical: true });
  }
  for (const file of filesIn(`${path}/tree/tables`))
    writeFileSync(file, readFileSync(file, 'latin1').replace('<victim>', '!victim>'), 'latin1');
  const { revision } = (await archiveAt(to)).status!.progress!;
  for (const file of filesIn(to)) utimesSync(file, new Date(), new Date(Date.now() - DAY_MS));
  const problemsOfRun = async (): Promise<string[]> => {
    const logger = new RecordedLogger();
    await (await open({ path, logger, backup: { to } })).close();
    return logger.lines.flatMap(({ message, facts }) =>
      message === 'a snapshot failed' ? messageOf(facts?.['error']) : [],
    );
  };
  const advice = /keys: "victim",.*check --salvage/;
  assert.match((await kvorum(['export', '--data', path])).stderr, advice);
  assert.match((await kvorum(['export', '--data', path, '--prefix', 'vi'])).stderr, advice);
  assert.match((await problemsOfRun()).join(), advice);
  const { problem } = (await archiveAt(to)).status!.progress!;
  assert.match(problem, 'check --salvage');
  assert.not.match(problem, 'victim');
  const { status, stdout } = await kvorum(['check', '--salvage', path, '--json']);
  assert.equal([status, JSON.parse(stdout).lostKeys], [0, [{ key: 'victim' }]]);
  assert.equal(await problemsOfRun(), []);
  assert.is((await kvorum(['restore', '--from', to, '--data', restored])).status, 0);
  for (const data of [path, restored])
    assert.match((await kvorum(['export', '--data', data])).stderr, 'exported 3 records');
  const source = ['--from', to, '--revision', `${revision}`, '--prefix', 'victim'];
  const { stderr } = await kvorum(['restore', '--into-cluster', '--data', path, '--yes', ...source]);
  assert.match((await kvorum(['export', '--data', path])).stderr, 'exported 4 records', stderr);
});

test.after(killAll);

test.run();
