/**
 * Kills a store's process at random times, during flushes and compactions on a real disk. After each kill,
 * `kvorum check` must find no corruption and the store must open. It must hold exactly the acknowledged
 * writes (see lane_writer.ts), with each in-flight write applied fully or not at all.
 *
 * KVORUM_KILLS sets the number of kills (default 5, or 10 with --full). KVORUM_KILL_MS sets the maximum time
 * of writing before a kill (default 2600).
 *
 * On failure, the data from before and after the failed run is kept at the path in the error message.
 */
import { spawn } from 'node:child_process';
import { cpSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { keepDirectory, killAll, kvorum, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const WRITER = fileURLToPath(new URL('./lane_writer.js', import.meta.url));
const KILLS = Number(process.env['KVORUM_KILLS'] ?? (process.env['KVORUM_FULL'] === '1' ? 10 : 5));
const MIN_WRITE_MS = 100;
const MAX_WRITE_MS = Number(process.env['KVORUM_KILL_MS'] ?? 2_600);
const LANES = 6;
const MIB = 1024 * 1024;
/** Long enough that only a hang exceeds it, even on a busy machine. */
const LIMIT_MS = 180_000;

const CONFIG = {
  storage: {
    memtableSizeBytes: MIB,
    tableSizeBytes: MIB,
    blockCacheBytes: 256 * 1024,
    segmentSizeBytes: MIB,
    preallocateBytes: 64 * 1024,
    checkpointLogBytes: 4 * MIB,
    logRetainBytes: 0,
  },
  node: { historyRevisions: 200, requestTimeoutMs: LIMIT_MS },
};

interface WriterRun {
  readonly acknowledged: readonly number[];
  /** On failure, the writer's error output and its progress. */
  readonly problem: string | undefined;
}

/** Starts the writer on the previous run's data, lets it write for `writingMs`, and kills it. */
async function runAndKill(
  path: string,
  durability: string,
  before: readonly number[],
  writingMs: number,
): Promise<WriterRun> {
  const config = { ...CONFIG, storage: { ...CONFIG.storage, durability } };
  const child = spawn(process.execPath, [WRITER, path, JSON.stringify(config), JSON.stringify(before)], {
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const acknowledged = [...before];
  const problems: string[] = [];
  let isOpen = false;
  let rest = '';
  let killer = setTimeout(() => {
    problems.push(`not open after ${LIMIT_MS} ms`);
    child.kill('SIGKILL');
  }, LIMIT_MS);
  child.stderr.setEncoding('utf8').on('data', (chunk: string) => problems.push(`standard error: ${chunk}`));
  child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
    const lines = (rest + chunk).split('\n');
    rest = lines.pop() ?? '';
    for (const line of lines) {
      const [word, lane, number] = line.split(' ');
      if (word === 'ok' || word === 'at') acknowledged[Number(lane)] = Number(number);
      else if (word === 'open') {
        isOpen = true;
        clearTimeout(killer);
        killer = setTimeout(() => child.kill('SIGKILL'), writingMs);
      } else problems.push(line);
    }
  });
  const [status, signal] = await new Promise<[number | null, string | null]>((resolve) =>
    child.on('close', (...end) => resolve(end)),
  );
  clearTimeout(killer);
  if (signal !== 'SIGKILL') problems.push(`ended by itself with ${status ?? signal}`);
  else if (!isOpen && problems.length === 0) problems.push('killed before it was open, by somebody else');
  if (problems.length === 0) return { acknowledged, problem: undefined };
  return { acknowledged, problem: `${isOpen ? 'writing' : 'opening'}\n${problems.join('\n')}` };
}

/**
 * Fails the test and keeps the directory, which holds the failure message, the current data and the copy from
 * before the run (`before`).
 */
function fail(directory: string, what: string): never {
  keepDirectory(directory);
  const text = `${what}\nkept in ${directory}`;
  writeFileSync(join(directory, 'failure.txt'), `${text}\n`);
  throw new Error(text);
}

for (const durability of ['os', 'fsync']) {
  test(`loses no acknowledged write or delete when the process is killed (${durability})`, async () => {
    const directory = temporaryDirectory();
    const path = join(directory, 'data');
    const copy = join(directory, 'before');
    let acknowledged: readonly number[] = new Array<number>(LANES).fill(0);
    for (let kill = 0; kill < KILLS / 2; kill++) {
      const writingMs = MIN_WRITE_MS + Math.random() * Math.max(0, MAX_WRITE_MS - MIN_WRITE_MS);
      if (kill > 0) {
        rmSync(copy, { recursive: true, force: true });
        cpSync(path, copy, { recursive: true });
      }
      const life = await runAndKill(path, durability, acknowledged, writingMs);
      const what = `life ${kill}, to be killed after ${writingMs} ms of writing, from [${acknowledged}]`;
      if (life.problem !== undefined) fail(directory, `${what}: ${life.problem}`);
      acknowledged = life.acknowledged;
      const { status, stdout, stderr } = await kvorum(['check', path], { limitMs: LIMIT_MS });
      if (status !== 0) fail(directory, `check after ${what}: status ${status}\n${stdout}\n${stderr}`);
    }
    assert.ok(Math.min(...acknowledged) > 0, `every lane was written: ${acknowledged}`);
    if (process.env['KVORUM_KILLS'] !== undefined) console.log(`${durability}: acknowledged ${acknowledged}`);
  });
}

test.after(killAll);

test.run();
