/**
 * Loads level-rocksdb, after a test in a child process, because its prebuilt binary from 2021 can abort a
 * process. Node exports parts of a newer C++ library than that binary was built with, so the binary must
 * prefer its own symbols (`RTLD_DEEPBIND`).
 *
 * Invariant: a failure that may pass never marks the package as unusable, which starts a one-way conversion.
 */
import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
// The package path is passed as an argument, so that bundlers do not try to resolve it.
import nodeModule from 'node:module';
import { constants } from 'node:os';
import { isAbsolute, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { KvError, messageOf } from '../../foundation/errors.ts';
import type { Timers } from '../../foundation/ports.ts';

/** Only glibc has the second flag, and Windows neither. */
const dlopenFlags = (): number => constants.dlopen.RTLD_LAZY | constants.dlopen.RTLD_DEEPBIND;
const SCRIPT = `const fs = require('fs'), { dlopen } = process;
process.dlopen = (module, file) => dlopen(module, file, Number(process.argv[2]));
fs.writeSync(1, 'started'); require(process.argv[1]); fs.writeSync(1, 'loaded');`;
const CRASH_SIGNAL = /^SIG(ABRT|SEGV|ILL|TRAP|FPE)$/;
/** Faults of the machine, as Node and the dynamic linker report them. */
const MACHINE_FAULT =
  /\bE(AGAIN|NOMEM|[MN]FILE|IO|ACCES|PERM|BUSY)\b|out of memory|cannot allocate|failed to map|too many open|temporarily unavailable|permission denied|input\/output error/i;
const PROBE_TIMEOUT_MS = 30_000;
const MAX_OUTPUT_BYTES = 4096;

export interface ProbeOptions {
  readonly timers: Timers;
  /** Default 'level-rocksdb'. */
  readonly packageName?: string;
  readonly limitMs?: number;
}

function unusableError(problem: string, remedy: string): KvError {
  return new KvError(
    'TREE_UNAVAILABLE',
    `the RocksDB backend is not available: ${problem}. Either ${remedy}, or start the store's program or server, which converts it to storage.tree "tables".`,
    { details: { reason: 'unusable', problem } },
  );
}

/** Returns true if the probe found that the package is not installed, or that this Node cannot load it. */
export function isUnusablePackage(error: unknown): error is KvError {
  return error instanceof KvError && error.details['reason'] === 'unusable';
}

/**
 * Tries to load the package in a child process.
 * @returns The path for `requireBinding`.
 * @throws KvError TREE_UNAVAILABLE if the package is unusable, or the test was inconclusive.
 */
export async function probeRocksDb(options: ProbeOptions): Promise<string> {
  const name = options.packageName ?? 'level-rocksdb';
  try {
    const path = findPackage(name);
    if (path === undefined)
      throw unusableError(`the package ${name} is not installed`, `npm install --ignore-scripts ${name}@5`);
    const problem = await loadInChild(path, options.timers, options.limitMs ?? PROBE_TIMEOUT_MS);
    if (problem === undefined) return path;
    throw unusableError(
      `${name} cannot be loaded by Node ${process.version} (${problem})`,
      'run a Node that its binary works on',
    );
  } catch (cause) {
    if (isUnusablePackage(cause)) throw cause;
    throw new KvError(
      'TREE_UNAVAILABLE',
      `cannot test whether ${name} loads (${messageOf(cause)}): try again, or uninstall it to use the built-in tables`,
      { cause },
    );
  }
}

export function requireBinding(path: string): unknown {
  const { dlopen } = process;
  process.dlopen = (module, file) => dlopen(module, file, dlopenFlags());
  try {
    return nodeModule.createRequire(path)(path);
  } finally {
    process.dlopen = dlopen;
  }
}

/** Also searches from the main script, because a linked or bundled Kvorum does not lie beside its peers. */
function findPackage(name: string): string | undefined {
  const main = process.argv[1] ?? '';
  const origins = [import.meta.url ?? pathToFileURL(`${process.cwd()}/`).href];
  // With `node .`, the main script is a directory.
  if (isAbsolute(main)) origins.push(join(main, 'index.js'));
  for (const origin of origins) {
    const { resolve } = nodeModule.createRequire(origin);
    try {
      return resolve(name);
    } catch (error) {
      // Node reports a package that it cannot read as missing, for example without a free file descriptor.
      if (resolve.paths(name)?.some((folder) => existsSync(join(folder, name, 'package.json')))) throw error;
    }
  }
  return undefined;
}

/** Returns why the package does not load, or undefined if it does. Rejects if the package is not at fault. */
function loadInChild(path: string, timers: Timers, limitMs: number): Promise<string | undefined> {
  return new Promise((resolve, reject) => {
    // Set the input type explicitly, because NODE_OPTIONS may change it.
    const child = spawn(process.execPath, ['--input-type=commonjs', '-e', SCRIPT, path, `${dlopenFlags()}`], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let stdout = '';
    let stderr = '';
    let timedOut = false;
    const limit = timers.after(limitMs, () => {
      timedOut = true;
      child.kill('SIGKILL');
    });
    // Without free file descriptors, the child has no streams.
    child.stdout?.on('data', (chunk) => {
      if (stdout.length < MAX_OUTPUT_BYTES) stdout += String(chunk);
    });
    child.stderr?.on('data', (chunk) => {
      if (stderr.length < MAX_OUTPUT_BYTES) stderr += String(chunk);
    });
    child.on('error', (error) => {
      limit.cancel();
      reject(error);
    });
    child.on('close', (code, signal) => {
      limit.cancel();
      const problem = [signal ?? `exit code ${code}`, errorLine(stderr)].filter(Boolean).join(': ');
      // A process that is killed on Windows exits with 1 and prints nothing.
      const hasCrashed =
        signal === null ? code !== 0 && (code !== 1 || stderr !== '') : CRASH_SIGNAL.test(signal);
      if (timedOut) reject(new Error(`timed out after ${limitMs} ms`));
      else if (code === 0 && stdout.includes('loaded')) resolve(undefined);
      else if (hasCrashed && stdout.includes('started') && !MACHINE_FAULT.test(stderr)) resolve(problem);
      else reject(new Error(problem));
    });
  });
}

/** Returns the most informative line of stderr: the first error message, or else the last line. */
function errorLine(stderr: string): string {
  const lines = stderr.split('\n').filter((line) => line.trim() !== '');
  return (lines.find((line) => /Error|what\(\)|abort/i.test(line)) ?? lines.at(-1) ?? '').trim();
}
