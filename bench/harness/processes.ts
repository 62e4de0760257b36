/**
 * Tracks and cleans up a benchmark's child processes and temporary directories.
 *
 * Invariant: every child is killed by its PID and every directory is removed, whether the benchmark finishes,
 * fails or is interrupted.
 */
import { type ChildProcess, fork, spawn } from 'node:child_process';
import {
  closeSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statfsSync,
  statSync,
} from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const STOP_TIMEOUT_MS = 5_000;
const TMPFS_MAGIC = 0x01021994;

const children = new Set<ChildProcess>();
const directories = new Set<string>();

/** Installs the exit and signal handlers that clean up. Call it once, at startup. */
export function cleanUpAtExit(): void {
  process.on('exit', () => {
    for (const child of children) child.kill('SIGKILL');
    for (const directory of directories) rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  });
  for (const [signal, code] of [
    ['SIGINT', 130],
    ['SIGTERM', 143],
    ['SIGHUP', 129],
  ] as const)
    process.on(signal, () => process.exit(code));
}

/**
 * Creates a temporary directory on a real disk. Uses build/bench-data if the system's temporary directory is
 * a tmpfs.
 */
export function makeDirectory(): string {
  let parent = tmpdir();
  if (statfsSync(parent).type === TMPFS_MAGIC) {
    parent = join(process.cwd(), 'build', 'bench-data');
    mkdirSync(parent, { recursive: true });
  }
  const directory = mkdtempSync(join(parent, 'kvorum-bench-'));
  directories.add(directory);
  return directory;
}

export function removeDirectory(directory: string): void {
  rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  directories.delete(directory);
}

/** Kills the child if this process exits first. */
export function track(child: ChildProcess): ChildProcess {
  children.add(child);
  child.on('exit', () => children.delete(child));
  child.on('error', () => children.delete(child));
  return child;
}

/** Spawns a program with its output appended to `logFile`, and tracks it until it exits. */
export function startChild(
  command: string,
  args: readonly string[],
  logFile: string,
  env = process.env,
): ChildProcess {
  const log = openSync(logFile, 'a');
  const child = spawn(command, args, { env, stdio: ['ignore', log, log] });
  closeSync(log);
  return track(child);
}

/** Forks a Node program with an IPC channel. Its output goes to this process's standard error. */
export function forkChild(program: string, args: readonly string[]): ChildProcess {
  const child = fork(program, args, { stdio: ['ignore', 2, 2, 'ipc'], serialization: 'advanced' });
  return track(child);
}

/** Stops a child with SIGTERM, then with SIGKILL after a timeout. */
export const stopChild = (child: ChildProcess): Promise<void> => stopChildWith(child);

/** Like `stopChild`, but the caller may choose the first signal. */
export function stopChildWith(child: ChildProcess, signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null)
    return Promise.resolve();
  return new Promise((resolve) => {
    const timer = setTimeout(() => child.kill('SIGKILL'), STOP_TIMEOUT_MS);
    child.on('exit', () => {
      clearTimeout(timer);
      resolve();
    });
    child.kill(signal);
  });
}

/** Rejects as soon as any of the children exits. Race it against a readiness check to fail fast. */
export function rejectOnExit(running: readonly ChildProcess[]): Promise<never> {
  return new Promise((_resolve, reject) => {
    for (const child of running) {
      child.on('error', reject);
      child.on('exit', (code, signal) =>
        reject(new Error(`${child.spawnfile} ended with ${signal ?? code}`)),
      );
    }
  });
}

/** Returns the total RSS of the processes in MiB, or undefined if it is unavailable. */
export function residentMb(pids: readonly (number | undefined)[]): number | undefined {
  let kib = 0;
  for (const pid of pids) {
    if (pid === undefined) return undefined;
    try {
      const status = readFileSync(`/proc/${pid}/status`, 'utf8');
      kib += Number(/^VmRSS:\s+(\d+) kB$/m.exec(status)?.[1] ?? Number.NaN);
    } catch {
      // No /proc here, or the process has just ended.
      return undefined;
    }
  }
  return Number.isNaN(kib) ? undefined : kib / 1024;
}

/** Returns this process's resident memory in MiB. On Linux, that excludes mapped files, such as LMDB's. */
export function anonymousMb(): number {
  const status = process.platform === 'linux' ? readFileSync('/proc/self/status', 'latin1') : '';
  const kib = /^RssAnon:\s*(\d+)/m.exec(status)?.[1];
  return kib === undefined ? process.memoryUsage.rss() / 1024 ** 2 : Number(kib) / 1024;
}

/** Returns loopback ports that are currently free. They are not reserved. */
export async function freePorts(count: number): Promise<number[]> {
  const servers = await Promise.all(
    Array.from(
      { length: count },
      () =>
        new Promise<ReturnType<typeof createServer>>((resolve, reject) => {
          const server = createServer();
          server.on('error', reject);
          server.listen(0, '127.0.0.1', () => resolve(server));
        }),
    ),
  );
  const ports = servers.map((server) => {
    const address = server.address();
    return typeof address === 'object' && address !== null ? address.port : 0;
  });
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return ports;
}

/** Retries `attempt` until it succeeds. Rethrows its last error after `timeoutMs`. */
export async function eventually<T>(timeoutMs: number, attempt: () => Promise<T>): Promise<T> {
  const end = performance.now() + timeoutMs;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (performance.now() >= end) throw error;
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  }
}

export const TICK_MS = 10;
/** Index of utime in /proc/PID/stat, counted from the field after the process name. */
const UTIME_FIELD_INDEX = 11;

/** Returns the CPU time of a process or of its ended children in milliseconds, or NaN if unavailable. */
export function cpuTimeMs(pid: number, of: 'self' | 'children' = 'self'): number {
  try {
    // The process name, in parentheses, may contain spaces.
    const [, fields = ''] = /^.*\) (.*)$/s.exec(readFileSync(`/proc/${pid}/stat`, 'utf8')) ?? [];
    const [user, system] = fields.split(' ').slice(UTIME_FIELD_INDEX + (of === 'self' ? 0 : 2));
    return (Number(user) + Number(system)) * TICK_MS;
  } catch {
    // This system has no /proc.
    return Number.NaN;
  }
}

/** Returns the disk space that a directory takes. A file that is removed meanwhile counts as empty. */
export function directoryBytes(directory: string): number {
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  const blocks = (name: string): number =>
    statSync(join(directory, name), { throwIfNoEntry: false })?.blocks ?? 0;
  return 512 * ['', ...names].reduce((sum, name) => sum + blocks(name), 0);
}
