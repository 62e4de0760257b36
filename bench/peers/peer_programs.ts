/** Chooses the programs that run the peers: the newest version of a server, and a Node for RocksDB. */
import { execFileSync, spawnSync } from 'node:child_process';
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

const PROBE_TIMEOUT_MS = 30_000;

/**
 * Returns a Node that loads RocksDB's binding: the one that --rocksdb-node names, or else this one, the
 * tests' Node 20 or the one on the PATH. Logs its version, or why there is none.
 */
export function findRocksDbNode({ rocksDbNode, log }: BenchOptions): string | undefined {
  let binding: string;
  try {
    binding = findBinding();
  } catch {
    // The package cannot be resolved.
    log(skippedLine(['level-rocksdb']));
    return undefined;
  }
  const nodes =
    rocksDbNode === undefined ? [process.execPath, findBinary('node20'), findBinary('node')] : [rocksDbNode];
  for (const node of new Set(nodes.flatMap((path) => path ?? []))) {
    const probe = ['--print', 'require(process.argv[1]), process.version', binding];
    const { status, stdout } = spawnSync(node, probe, { encoding: 'utf8', timeout: PROBE_TIMEOUT_MS });
    if (status !== 0) continue;
    log(`level-rocksdb under Node ${stdout.trim()}`);
    return node;
  }
  log('level-rocksdb is left out: it does not load; name a Node 20 with --rocksdb-node');
  return undefined;
}
