/**
 * Starts three processes of member.js, restarts each, grows to five and back, and kills one.
 * Usage: node main.js [PORT]
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from 'kvorum';

const firstPort = Number(process.argv[2] ?? 7500);
const folder = mkdtempSync(join(tmpdir(), 'kvorum-members-'));
const running = new Map();

function start(id) {
  const args = [join(import.meta.dirname, 'member.js'), String(id), folder, String(firstPort)];
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit', 'ipc'] });
  running.set(id, { child, exited: once(child, 'exit') });
  return new Promise((resolve, reject) => {
    child.stdout.once('data', resolve);
    child.once('exit', () => reject(new Error(`member ${id} did not start`)));
  });
}

function stop(id, signal) {
  const { child, exited } = running.get(id);
  child.kill(signal);
  return exited;
}

function leave(id) {
  const { child, exited } = running.get(id);
  child.send('leave');
  return exited;
}

async function countVoters() {
  const { child } = running.get(1);
  child.send('members');
  const [members] = await once(child, 'message');
  return members.filter(({ role }) => role === 'voter').length;
}

try {
  await Promise.all([1, 2, 3].map(start));
  const endpoints = [0, 2, 4].map((offset) => `127.0.0.1:${firstPort + offset}`);
  const store = await connect({ endpoints, keys: 'utf8', timeoutMs: 30_000 });
  const show = async (when) => {
    const { entries, revision } = await store.range({ prefix: 'instances/' });
    console.log(`${when}: ${entries.map(({ key }) => key).join(' ')}`);
    return revision;
  };

  await show('started');
  for (const id of [1, 2, 3]) {
    await stop(id, 'SIGTERM');
    await show(`while ${id} restarts`);
    await start(id);
  }
  await show('restarted');

  await Promise.all([4, 5].map(start));
  // A new member votes once it has caught up.
  while ((await countVoters()) < 5) await sleep(100);
  await show('grown to 5 voters');
  await Promise.all([4, 5].map(leave));
  const revision = await show(`shrunk to ${await countVoters()} voters`);

  await stop(1, 'SIGKILL');
  for await (const { type } of store.watch({ prefix: 'instances/', fromRevision: revision + 1 }))
    if (type === 'delete') break;
  await show('after the lease of a killed process');
  await store.close();
} finally {
  await Promise.all([...running.keys()].map((id) => stop(id, 'SIGKILL')));
  rmSync(folder, { recursive: true });
}
