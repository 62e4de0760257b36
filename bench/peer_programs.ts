/** Chooses the newest installed version of a peer's server. */
import { execFileSync } from 'node:child_process';
import { type BinaryName, findBinary, skippedLine } from '../test/binaries.ts';
import type { BenchOptions } from './result.ts';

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
