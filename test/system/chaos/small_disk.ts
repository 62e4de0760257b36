/**
 * A small tmpfs for one node, which a test can fill completely and free again. Requires permission to mount a
 * tmpfs.
 */
import { spawnSync } from 'node:child_process';
import { closeSync, mkdirSync, mkdtempSync, openSync, rmdirSync, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { recordResource } from './resources.ts';

const MIB = 1024 * 1024;
export const SMALL_DISK_BYTES = 160 * MIB;
const FILLER_FILE = 'ballast';

/** Returns the reason why a tmpfs cannot be mounted, or undefined if it can. */
export function smallDiskProblem(): string | undefined {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-probe-'));
  const mounted = spawnSync('mount', ['-t', 'tmpfs', '-o', 'size=1M', 'kvorum-probe', directory]);
  if (mounted.status === 0) spawnSync('umount', ['-l', directory]);
  rmdirSync(directory);
  if (mounted.status === 0) return undefined;
  return `a tmpfs can't be mounted here: ${mounted.error?.message ?? mounted.stderr.toString().trim()}`;
}

export function mountSmallDisk(roundDirectory: string, path: string): void {
  mkdirSync(path, { recursive: true });
  recordResource(roundDirectory, { kind: 'mount', path });
  const mounted = spawnSync('mount', ['-t', 'tmpfs', '-o', `size=${SMALL_DISK_BYTES}`, 'kvorum-chaos', path]);
  if (mounted.status !== 0) throw new Error(`mount: ${mounted.stderr}`);
}

/** Fills all free space and returns the number of bytes written. */
export function fillDisk(path: string): number {
  const file = openSync(join(path, FILLER_FILE), 'w');
  let filledBytes = 0;
  try {
    for (let sizeBytes = MIB; sizeBytes >= 4096;) {
      const block = Buffer.alloc(sizeBytes);
      try {
        const written = writeSync(file, block);
        filledBytes += written;
        if (written < sizeBytes) sizeBytes /= 16;
      } catch (error) {
        if (!(error instanceof Error && 'code' in error && error.code === 'ENOSPC')) throw error;
        sizeBytes /= 16;
      }
    }
  } finally {
    closeSync(file);
  }
  return filledBytes;
}

export function freeDiskSpace(path: string): void {
  rmSync(join(path, FILLER_FILE), { force: true });
}
