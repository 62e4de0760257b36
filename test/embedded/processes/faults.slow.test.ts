/** Kills and pauses the owners among eight processes on one directory, and checks their history. */
import { readFileSync, statSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { checkHistory } from '../../../src/sim/history/linearizability.ts';
import { parseHistory } from '../../../src/sim/history/model/history.ts';
import { type Command, killAll, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually, sleep, until } from '../../support/waiting.ts';
import { loadRecorder, ownerOf } from './participants.ts';

const PROCESSES = 8;
/** The kinds of fault repeat after 12, of which 10 kill the owner. */
const FAULTS = process.env['KVORUM_FULL'] === '1' ? 200 : 12;
/** Processes that load before the calls begin. Beside the calls, loading takes many times as long. */
const PRELOADED = PROCESSES + 10;
/** Long enough for the guests to give up their connections and send their calls again. */
const LONG_PAUSE_MS = 2_500;
const PROGRESS_BYTES = 10_000;
const LIMIT_MS = 60_000;

test('stays linearizable, and applies each increment once, when owners are killed and paused', async () => {
  const directory = temporaryDirectory();
  const [path, file] = [`${directory}/data`, `${directory}/history.jsonl`];
  const running = new Map<number, Command>();
  const load = (at: number): Promise<() => Promise<Command>> => {
    const storage = { durability: at % 2 === 0 ? 'fsync' : 'os' } as const;
    // A participant exits on any error, so no call may fail.
    const config = { storage, node: { requestTimeoutMs: LIMIT_MS } };
    return loadRecorder({ path, config }, file);
  };
  const loaded: (() => Promise<Command>)[] = [];
  while (loaded.length < PRELOADED) loaded.push(await load(loaded.length));
  const start = async (at: number): Promise<void> => {
    const command = await (loaded.shift() ?? (await load(at)))();
    running.set(command.pid, command);
  };
  const progress = async (): Promise<void> => {
    const sizeOf = (): number => statSync(file, { throwIfNoEntry: false })?.size ?? 0;
    const before = sizeOf();
    await until(() => sizeOf() > before + PROGRESS_BYTES, 'progress', LIMIT_MS);
    for (const { child, stderr } of running.values()) assert.equal([child.exitCode, stderr], [null, '']);
  };
  await Promise.all(Array.from({ length: PROCESSES }, (_, at) => start(at)));
  for (let fault = 0; fault < FAULTS; fault++) {
    await progress();
    const owner = await eventually('an owner', () => running.get(ownerOf(path)));
    if (fault % 3 === 2) {
      owner.child.kill('SIGSTOP');
      await sleep(fault % 12 === 2 ? LONG_PAUSE_MS : 100);
      assert.is(ownerOf(path), owner.pid);
      if (fault % 2 === 0) {
        owner.child.kill('SIGCONT');
        continue;
      }
    }
    running.delete(owner.pid);
    assert.is((await owner.stop('SIGKILL')).stderr, '');
    await start(fault);
  }
  await progress();
  await Promise.all([...running.values()].map((command) => command.stop('SIGKILL')));
  const operations = parseHistory(readFileSync(file, 'utf8'));
  assert.ok(operations.length > FAULTS * 50, `only ${operations.length} operations`);
  assert.is(checkHistory(operations, { model: 'kv' }).verdict, 'linearizable');
});

test.after(killAll);

test.run();
