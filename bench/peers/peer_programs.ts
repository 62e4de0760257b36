/** Chooses the programs that run the peers: the newest version of a server, and RocksDB if installed. */
import { execFileSync } from 'node:child_process';
import { type BinaryName, findBinary, skippedLine } from '../../test/support/binaries.ts';
import type { BenchOptions } from '../harness/result.ts';
import { findBinding } from './engines/level_rocksdb.ts';

/** Logs the version, or that none of the programs is installed. */
export function newestProgram(names: readonly BinaryName[], { log }: BenchOptions): string | undefined {
  const programs = names
    .flatMap((name) => findBinary(name) ?? [])
    .map((path) => {
      const printed = execFileSync(path, ['--version'], { encoding: 'utf8' });
      return { path, version: /\d+\.\d+\.\d+/.exec(printed)?.[0] ?? '0' };
    });
  const [newest] = programs.sort((a, b) => b.version.localeCompare(a.version, 'en', { numeric: true }));
  log(newest === undefined ? skippedLine(names.slice(0, 1)) : `${names.at(-1)} ${newest.version}`);
  return newest?.path;
}

/** Logs why RocksDB is left out, if it is. */
export function hasRocksDb({ log }: BenchOptions): boolean {
  try {
    findBinding();
    return true;
  } catch {
    // The package cannot be resolved.
    log(skippedLine(['level-rocksdb']));
    return false;
  }
}
