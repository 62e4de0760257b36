/**
 * Measures what this process uses. On Linux each measurement opens a file, and so fails while no descriptor
 * is free. That is no reason to end a node, so nothing here throws.
 */
import { readdirSync, readFileSync } from 'node:fs';

export function unlessFailed<T>(measure: () => T): T | undefined {
  try {
    return measure();
  } catch {
    // The callers go on with an earlier or a cautious value.
    return undefined;
  }
}

const onLinux = <T>(measure: () => T): T | undefined =>
  process.platform === 'linux' ? unlessFailed(measure) : undefined;

/** The resident memory, or else its peak, which needs no file. */
export const residentBytes = (): number =>
  unlessFailed(() => process.memoryUsage.rss()) ?? process.resourceUsage().maxRSS * 1024;

/** The listing's own descriptor does not count. */
export const countOpenFiles = (): number | undefined =>
  onLinux(() => readdirSync('/proc/self/fd').length - 1);

export function openFileLimit(): number | undefined {
  const limits = onLinux(() => readFileSync('/proc/self/limits', 'utf8'));
  const soft = /^Max open files\s+(\S+)/m.exec(limits ?? '')?.[1];
  if (soft === undefined) return undefined;
  return soft === 'unlimited' ? Number.POSITIVE_INFINITY : Number(soft);
}

/**
 * Returns the bytes that the kernel has yet to send on each TCP connection, by `LOCAL_PORT:REMOTE_PORT`.
 * Connections from several hosts may share a key, and are then added up.
 */
export function unsentBytesByPorts(): Map<string, number> {
  const unsent = new Map<string, number>();
  for (const table of ['tcp', 'tcp6']) {
    const rows = onLinux(() => readFileSync(`/proc/self/net/${table}`, 'latin1')) ?? '';
    for (const [, ...hex] of rows.matchAll(/:(\w{4}) \w+:(\w{4}) \w\w (?!0{8})(\w{8}):/g)) {
      const [local, remote, bytes = 0] = hex.map((digits) => Number.parseInt(digits, 16));
      unsent.set(`${local}:${remote}`, (unsent.get(`${local}:${remote}`) ?? 0) + bytes);
    }
  }
  return unsent;
}
