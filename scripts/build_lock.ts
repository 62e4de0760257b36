/**
 * Lets one build at a time write to build/. Each build announces itself with the file build/running/PID, and
 * goes on only if no other living process has one. A killed build therefore blocks no later one.
 */
import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

const FOLDER = 'build/running';
const MAX_RETRY_MS = 400;

function isAlive(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
}

export async function withBuildLock(
  work: () => Promise<void>,
  announce: (activity: string) => void,
): Promise<void> {
  const own = `${FOLDER}/${process.pid}`;
  mkdirSync(FOLDER, { recursive: true });
  for (let attempt = 0; ; attempt++) {
    writeFileSync(own, '');
    const others = readdirSync(FOLDER).filter((pid) => Number(pid) !== process.pid);
    const holder = others.find((pid) => isAlive(Number(pid)));
    if (holder === undefined) {
      for (const pid of others) rmSync(`${FOLDER}/${pid}`, { force: true });
      return work().finally(() => rmSync(own, { force: true }));
    }
    rmSync(own);
    if (attempt === 0) announce(`waiting for another build; if none runs, delete ${FOLDER}/${holder}`);
    await sleep(Math.random() * MAX_RETRY_MS);
  }
}
