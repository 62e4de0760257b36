/**
 * Tracks the OS resources of a round: processes, mounts, network namespaces, bridges and directories.
 *
 * Each resource is recorded in a file before it is acquired, so the parent process can release it even if the
 * round is killed. Because PIDs are reused, a process is killed only if its command line still contains the
 * round's directory.
 */
import { spawnSync } from 'node:child_process';
import { appendFileSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { signal } from '../../support/processes.ts';

export type Resource =
  | { readonly kind: 'process'; readonly pid: number }
  | { readonly kind: 'mount'; readonly path: string }
  | { readonly kind: 'namespace'; readonly name: string }
  | { readonly kind: 'link'; readonly name: string };

const FILE = 'resources.jsonl';

export function recordResource(directory: string, resource: Resource): void {
  appendFileSync(join(directory, FILE), `${JSON.stringify(resource)}\n`);
}

/** Releases the resources of a round. Also deletes its files if `removeDirectory` is set. Idempotent. */
export function releaseResources(directory: string, removeDirectory: boolean): void {
  const resources = readResources(directory);
  for (const resource of resources) {
    if (resource.kind === 'process' && belongsToRound(resource.pid, directory))
      signal(resource.pid, 'SIGKILL');
  }
  for (const resource of resources) {
    // Unmount lazily (-l), because a dying process may still hold the mount.
    if (resource.kind === 'mount') spawnSync('umount', ['-l', resource.path]);
    if (resource.kind === 'namespace') spawnSync('ip', ['netns', 'delete', resource.name]);
    if (resource.kind === 'link') spawnSync('ip', ['link', 'delete', resource.name]);
  }
  if (removeDirectory) rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
}

function readResources(directory: string): Resource[] {
  let text: string;
  try {
    text = readFileSync(join(directory, FILE), 'utf8');
  } catch {
    // The round recorded no resources.
    return [];
  }
  const resources: Resource[] = text
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line));
  return resources.reverse();
}

function belongsToRound(pid: number, directory: string): boolean {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(directory);
  } catch {
    // The process has exited.
    return false;
  }
}
