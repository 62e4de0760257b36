/** Runs a small application under the real nodemon, `node --watch`, Jest and Vitest with jsdom, and PM2. */
// needs: jsdom-runners, nodemon, pm2
import { appendFileSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { type Command, killAll, killOnExit } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { ROOT, UserProject } from './user_project.ts';

test.after(killAll);
const tools = requireBinaries(['jsdom-runners', 'nodemon', 'pm2']);

const LISTEN = "config: { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' } }";
/** Says `settled` when a watcher would long have restarted it. */
const WATCHED_APP = `import { open, startServer } from 'kvorum';
  const server = await startServer({ path: './server', ${LISTEN} });
  const stores = [
    await open({ path: './mydata' }),
    await open({ path: './shared', shared: true }),
    await open({ path: '.data/store', backup: { to: '.data/archive' } }),
    server.store,
  ];
  const starts = await Promise.all(stores.map((store) => store.increment('starts')));
  if (process.argv[2] === 'once') process.exit();
  setTimeout(() => console.log('settled', process.pid, ...starts), 3_000);`;

async function settled(watcher: Command, starts: number): Promise<void> {
  const line = await watcher.line(new RegExp(`^settled \\d+( ${starts}){4}$`));
  killOnExit(Number(line.split(' ')[1]));
}

for (const name of ['nodemon', 'node --watch'])
  test(`starts once for each edit under ${name}`, async () => {
    if (tools === undefined) return;
    const project = new UserProject();
    project.write('app.mjs', WATCHED_APP);
    assert.is((await project.start('app.mjs', ['once']).ended).status, 0);
    const watcher =
      name === 'nodemon'
        ? project.start(tools.nodemon, ['--no-update-notifier', 'app.mjs'])
        : project.start('--watch', ['app.mjs']);
    try {
      await settled(watcher, 2);
      appendFileSync(join(project.path, 'app.mjs'), '\n');
      await settled(watcher, 3);
    } finally {
      await watcher.stop('SIGINT');
    }
  });

const PACKAGES = { kvorum: 'kvorum', collections: 'kvorum/collections', queues: 'kvorum/queue' };
const loads = (form: (name: string, from: string) => string): string =>
  Object.entries(PACKAGES)
    .map(([name, from]) => form(name, from))
    .join('\n');
const REQUIRES = loads((name, from) => `const ${name} = require('${from}');`);
const IMPORTS = loads((name, from) => `import * as ${name} from '${from}';`);
const JEST = ['--env=jsdom', '--testTimeout=60000', '--watchman=false', '--cacheDirectory=cache'];
const VITEST = ['run', '--environment=jsdom', '--globals', '--testTimeout=60000'];

for (const [title, runner, file, head, args] of [
  ['Jest', 'jest', 'app.test.js', REQUIRES, JEST],
  ['Jest with ES modules', 'jest', 'app.test.mjs', IMPORTS, JEST],
  ['Vitest', 'vitest', 'app.test.mjs', IMPORTS, VITEST],
] as const)
  test(`passes an application's tests under jsdom in ${title}`, async () => {
    if (tools === undefined) return;
    const project = new UserProject(dirname(tools['jsdom-runners']));
    const tests = readFileSync(join(ROOT, 'test/system/package/programs/under_jsdom.mjs'), 'utf8');
    project.write(file, `${head}\n${tests}`);
    const env = title.endsWith('modules') ? { NODE_OPTIONS: '--experimental-vm-modules' } : {};
    const { status, stdout, stderr } = await project.start(join(tools['jsdom-runners'], runner), args, env)
      .ended;
    assert.is(status, 0, stdout + stderr);
    assert.match(stdout + stderr, /Tests:? +5 passed/);
    assert.not.match(stderr, /KVORUM|Kvorum/);
  });

test("loses no write when the owner among PM2's workers is killed", async () => {
  if (tools === undefined) return;
  const project = new UserProject();
  project.write(
    'app.mjs',
    `import { open, stringCodec } from 'kvorum';
    const store = await open({ path: './mydata', shared: true, codec: stringCodec });
    console.log('started', process.pid);
    for (;;) {
      console.log('count', await store.increment('count', { timeoutMs: 60_000 }), 'by', process.pid);
      await new Promise((resolve) => setTimeout(resolve, 20));
    }`,
  );
  // Without these two, PM2 asks its makers' server for a newer version.
  const offline = { PM2_DISCRETE_MODE: 'true', PM2_DISABLE_VERSION_CHECK: 'true' };
  const env = { PM2_HOME: join(project.path, '.pm2'), ...offline };
  const pm2 = project.start(tools.pm2, ['start', 'app.mjs', '-i', '3', '--raw'], env);
  const counts = () => [...pm2.stdout.matchAll(/^count (\d+) by (\d+)$/gm)];
  const untilWorkers = (wanted: number) =>
    eventually(`${wanted} workers`, () => {
      const pids = new Set(counts().map(([, , pid]) => Number(pid)));
      for (const pid of pids) killOnExit(pid);
      assert.is(pids.size, wanted, pm2.stdout + pm2.stderr);
      return pids;
    });
  try {
    await untilWorkers(3);
    process.kill(JSON.parse(readFileSync(join(project.path, 'mydata/LOCK'), 'utf8')).pid, 'SIGKILL');
    await untilWorkers(4);
  } finally {
    await pm2.stop('SIGINT');
  }
  assert.is(new Set(counts().map(([, count]) => count)).size, counts().length);
  assert.is(pm2.stdout.match(/^started/gm)!.length, 4);
});

test.run();
