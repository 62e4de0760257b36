/**
 * Gives a process few files, and a memory limit that is only shown, to measure any excess. The process gets
 * mock files of a control group in a mount namespace of its own. Node.js sizes its heap from them, and Kvorum
 * its budget.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

const NAMESPACE_FLAGS = process.getuid?.() === 0 ? ['--mount'] : ['--mount', '--map-root-user'];
const MAX_FILES = 1_024;

export function canShowLimit(): boolean {
  return process.platform === 'linux' && spawnSync('unshare', [...NAMESPACE_FLAGS, 'true']).status === 0;
}

/** Writes the mock files, and returns the launcher that runs a program under them. */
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
  const prefix = [...NAMESPACE_FLAGS, 'sh', '-c', mount, 'sh', directory];
  const seen = spawnSync('unshare', [...prefix, binary, '--print', 'process.constrainedMemory()']);
  if (Number(seen.stdout) !== limitBytes)
    throw new Error(`${binary} does not see the limit of ${limitBytes} bytes: ${seen.stdout}${seen.stderr}`);
  return ['unshare', ...prefix];
}
