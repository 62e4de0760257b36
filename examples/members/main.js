/** Starts three processes of member.js, restarts each, and kills one. Usage: node main.js [PORT] */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { connect } from 'kvorum';

const firstPort = Number(process.argv[2] ?? 7500);
const folder = mkdtempSync(join(tmpdir(), 'kvorum-members-'));
const running = new Map();

function start(id) {
  const args = [join(import.meta.dirname, 'member.js'), String(id), folder, String(firstPort)];
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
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
  const revision = await show('restarted');

  await stop(1, 'SIGKILL');
  for await (const { type } of store.watch({ prefix: 'instances/', fromRevision: revision + 1 }))
    if (type === 'delete') break;
  await show('after the lease of a killed process');
  await store.close();
} finally {
  await Promise.all([...running.keys()].map((id) => stop(id, 'SIGKILL')));
  rmSync(folder, { recursive: true });
}
