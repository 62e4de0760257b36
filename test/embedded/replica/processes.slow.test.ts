/** Tests replicas when processes end: the application's own, or the leader's. */
import { readdirSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { open, stringCodec } from '../../../src/index.ts';
import {
  Command,
  killAll,
  killOnExit,
  localBasePort,
  signal,
  startLocal,
  statusOf,
  temporaryDirectory,
} from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually, pending, until } from '../../support/waiting.ts';
import { SEQUENTIAL, type Site, scenario } from './site.ts';

const main = fileURLToPath(new URL('./program.js', import.meta.url));
const run = (what: string, site: Site): Command => new Command([what, site.address, site.path], { main });

scenario('lets its process exit when idle, but not while a call or a watch is pending', async (site) => {
  for (const [what, output] of [
    ['idle', ''],
    ['calls', 'done\n'],
  ] as const) {
    const { status, stdout, stderr } = await run(what, site).ended;
    assert.equal([status, stdout, stderr], [0, output, '']);
  }
  const watcher = run('watch', site);
  await watcher.line(/ready/);
  assert.ok(await pending(watcher.ended));
  await site.direct.put('signal', 'go');
  const { status, stdout } = await watcher.ended;
  assert.equal([status, stdout], [0, 'ready\nsaw go\n']);
});

scenario('resumes without a download after kill -9', async (site) => {
  const application = run('watch', site);
  await application.line(/ready/);
  const files = () => readdirSync(`${site.path}/copy`, { recursive: true }).length;
  const before = files();
  for (let i = 0; i < 30; i++) await site.direct.put(`k/${i}`, `${i}`.repeat(50_000));
  await until(() => files() > before, 'a flush');
  await application.stop('SIGKILL');
  await site.direct.put('k/30', 'after');
  const replica = await site.replica();
  assert.is(await replica.count({ prefix: 'k/', ...SEQUENTIAL }), 31);
  assert.is(site.count('snapshot'), 1);
});

test('applies each write once, and shows it, when the leader is killed', async () => {
  const { command, endpoints } = await startLocal(3, temporaryDirectory(), await localBasePort(3));
  const joinAs = { timeoutMs: 30_000 };
  const replica = await open({ memory: true, join: endpoints, joinAs, codec: stringCodec });
  let acknowledged = 0;
  let limit = Number.POSITIVE_INFINITY;
  const write = async (key: string): Promise<void> => {
    for (let version = 1; acknowledged < limit; version++, acknowledged++) {
      await replica.put(key, 'x');
      assert.is((await replica.getEntry(key, SEQUENTIAL))?.version, version);
    }
  };
  const killLeader = async (): Promise<void> => {
    const find = async () => (await statusOf(endpoints)).find(({ role }) => role === 'leader');
    const { pid } = await eventually('a leader', find);
    await until(() => acknowledged >= 50);
    signal(pid, 'SIGKILL');
    limit = acknowledged + 200;
  };
  try {
    await Promise.all([killLeader(), ...[...'abcdefgh'].map(write)]);
  } finally {
    limit = 0;
    await replica.close();
    for (const { pid } of await statusOf(endpoints)) killOnExit(pid);
    await command.stop();
  }
});

test.after(killAll);

test.run();
