/**
 * Starts `kvorum serve` with a memory limit that is shown but not enforced, to measure any excess.
 * The process gets mock files of a control group in a mount namespace of its own. Node.js sizes its heap from
 * them, and Kvorum its budget.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const MAIN = fileURLToPath(new URL('../../../esm/cli/main.js', import.meta.url));
const NAMESPACE_FLAGS = process.getuid?.() === 0 ? ['--mount'] : ['--mount', '--map-root-user'];

export interface LimitedNode {
  /** Rejects if the process ends before it listens. */
  readonly listening: Promise<void>;
  /** The anonymous resident memory, which the kernel cannot reclaim. Undefined once the process has ended. */
  anonymousMib(): number | undefined;
  stop(): Promise<void>;
}

export function canShowLimit(): boolean {
  return process.platform === 'linux' && spawnSync('unshare', [...NAMESPACE_FLAGS, 'true']).status === 0;
}

/** Writes the mock files, and returns the arguments with which `unshare` runs `binary` under them. */
export function showLimit(directory: string, limitMib: number, binary: string): string[] {
  const limitBytes = limitMib * 2 ** 20;
  const ownGroup = /^0::(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1] ?? '';
  const versions = [
    { folder: 'memory', files: ['memory.limit_in_bytes', 'memory.soft_limit_in_bytes'] },
    { folder: ownGroup, files: ['memory.max', 'memory.high'] },
  ];
  for (const { folder, files } of versions) {
    mkdirSync(join(directory, folder), { recursive: true });
    for (const file of files) writeFileSync(join(directory, folder, file), `${limitBytes}\n`);
  }
  const mount = 'mount --bind "$1" /sys/fs/cgroup && shift && exec "$@"';
  const prefix = [...NAMESPACE_FLAGS, 'sh', '-c', mount, 'sh', directory, binary];
  const seen = spawnSync('unshare', [...prefix, '--print', 'process.constrainedMemory()']);
  if (Number(seen.stdout) !== limitBytes)
    throw new Error(`${binary} does not see the limit of ${limitBytes} bytes: ${seen.stdout}${seen.stderr}`);
  return prefix;
}

/** @param prefix The result of `showLimit`. */
export function startLimitedNode(prefix: readonly string[], args: readonly string[]): LimitedNode {
  const child = spawn('unshare', [...prefix, MAIN, ...args], {
    env: { KVORUM_SERVER_ETCD_LISTEN: 'none', KVORUM_NODE_LOG_LEVEL: 'error', ...process.env },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const kill = (): boolean => child.kill('SIGKILL');
  process.once('exit', kill);
  const exited = once(child, 'exit').finally(() => process.off('exit', kill));
  return {
    listening: new Promise((resolve, reject) => {
      child.stdout.on('data', (text) => String(text).includes('"listening"') && resolve());
      exited.then(([code]) => reject(new Error(`the node exited with code ${code}`)), reject);
    }),
    anonymousMib() {
      if (child.exitCode !== null || child.signalCode !== null) return undefined;
      const kib = /^RssAnon:\s*(\d+)/m.exec(readFileSync(`/proc/${child.pid}/status`, 'utf8'))?.[1];
      return kib === undefined ? undefined : Math.ceil(Number(kib) / 1024);
    },
    async stop() {
      kill();
      await exited;
    },
  };
}
