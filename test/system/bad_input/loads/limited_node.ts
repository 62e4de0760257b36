/**
 * Starts `kvorum serve` with few files, and a memory limit that is only shown, to measure any excess.
 * The process gets mock files of a control group in a mount namespace of its own. Node.js sizes its heap from
 * them, and Kvorum its budget.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readdirSync, readFileSync, readlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { propertyOf } from '../../../../src/foundation/is_object.ts';

const MAIN = fileURLToPath(new URL('../../../../esm/cli/main.js', import.meta.url));
const NAMESPACE_FLAGS = process.getuid?.() === 0 ? ['--mount'] : ['--mount', '--map-root-user'];
/** Prints the nodes' warnings, and the stages of each round. */
export const IS_VERBOSE = process.env['KVORUM_LOADS_LOG'] === '1';
const MAX_FILES = 1_024;
const KEPT_OUTPUT_LENGTH = 20_000;

export interface LimitedNode {
  /** Rejects if the process ends before it listens. */
  readonly listening: Promise<void>;
  /** How the process has ended, with its last words. Undefined while it runs. */
  ending(): string | undefined;
  /** The peak of the memory that the kernel cannot reclaim, since `resetPeak`. NaN after an exit. */
  peakMib(): number;
  resetPeak(): void;
  /** What each open descriptor refers to. */
  descriptors(): string[];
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
  const mount = `mount --bind "$1" /sys/fs/cgroup && shift && ulimit -n ${MAX_FILES} && exec "$@"`;
  const prefix = [...NAMESPACE_FLAGS, 'sh', '-c', mount, 'sh', directory, binary];
  const seen = spawnSync('unshare', [...prefix, '--print', 'process.constrainedMemory()']);
  if (Number(seen.stdout) !== limitBytes)
    throw new Error(`${binary} does not see the limit of ${limitBytes} bytes: ${seen.stdout}${seen.stderr}`);
  return prefix;
}

/** @param prefix The result of `showLimit`. */
export function startLimitedNode(prefix: readonly string[], args: readonly string[]): LimitedNode {
  const child = spawn('unshare', [...prefix, MAIN, ...args], {
    env: { KVORUM_SERVER_ETCD_LISTEN: 'none', KVORUM_NODE_LOG_LEVEL: 'warn', ...process.env },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const kill = (): boolean => child.kill('SIGKILL');
  process.once('exit', kill);
  const exited = once(child, 'exit').finally(() => process.off('exit', kill));
  let output = '';
  child.stderr.on('data', (text) => {
    if (IS_VERBOSE) process.stderr.write(text);
    output = (output + text).slice(-KEPT_OUTPUT_LENGTH);
  });
  const proc = `/proc/${child.pid}`;
  return {
    listening: new Promise((resolve, reject) => {
      child.stdout.on('data', (text) => String(text).includes('"listening"') && resolve());
      exited.then(([code]) => reject(new Error(`the node exited with code ${code}: ${output}`)), reject);
    }),
    ending() {
      const end = child.exitCode ?? child.signalCode;
      if (end === null) return undefined;
      return `${end}: ${/^(FATAL ERROR|kvorum:).*/m.exec(output)?.[0] ?? output.slice(-500)}`;
    },
    resetPeak: () => writeFileSync(`${proc}/clear_refs`, '5'),
    peakMib() {
      if ((child.exitCode ?? child.signalCode) !== null) return Number.NaN;
      // The kernel keeps the peak, so a busy test process misses none.
      const status = readFileSync(`${proc}/status`, 'utf8');
      const kib = (name: string): number => Number(new RegExp(`^${name}:\\s*(\\d+)`, 'm').exec(status)?.[1]);
      return Math.ceil((kib('VmHWM') - kib('RssFile')) / 1024);
    },
    descriptors: () =>
      readdirSync(`${proc}/fd`).flatMap((number) => {
        try {
          return [readlinkSync(`${proc}/fd/${number}`)];
        } catch (error) {
          // It was closed after the listing.
          if (propertyOf(error, 'code') === 'ENOENT') return [];
          throw error;
        }
      }),
    async stop() {
      kill();
      await exited;
    },
  };
}
