/**
 * Tests in a child process whether level-rocksdb can be loaded. Its prebuilt binary from 2021 aborts the
 * process with an uncatchable `std::bad_alloc` on some Node builds, including official builds of Node 20.12,
 * 22 and 24.
 */
import { spawn } from 'node:child_process';
// The package path is passed as an argument, so that bundlers do not try to resolve it.
import nodeModule from 'node:module';
import { pathToFileURL } from 'node:url';
import { KvError } from '../../foundation/errors.ts';
import type { Timers } from '../../foundation/ports.ts';

const SCRIPT = "require(process.argv[1]); process.stdout.write('loaded');";
const PROBE_TIMEOUT_MS = 30_000;
const MAX_OUTPUT_BYTES = 4096;

export interface ProbeOptions {
  readonly timers: Timers;
  /** Default 'level-rocksdb'. */
  readonly packageName?: string;
  readonly limitMs?: number;
}

/**
 * Tries to load the package in a child process.
 * @returns The URL from which to import the package.
 * @throws KvError TREE_UNAVAILABLE with the cause and a remedy.
 */
export async function probeRocksDb(options: ProbeOptions): Promise<string> {
  const packageName = options.packageName ?? 'level-rocksdb';
  let path: string;
  try {
    path = nodeModule
      .createRequire(import.meta.url ?? pathToFileURL(`${process.cwd()}/`).href)
      .resolve(packageName);
  } catch (cause) {
    throw treeUnavailableError(
      `the package ${packageName} is not installed`,
      `npm install ${packageName}@5`,
      cause,
    );
  }
  const problem = await loadInChild(path, options.timers, options.limitMs ?? PROBE_TIMEOUT_MS);
  if (problem !== undefined) {
    throw treeUnavailableError(
      `${packageName} cannot be loaded by Node ${process.version} (${problem})`,
      'build it from source for this Node (npm rebuild rocksdb --build-from-source) or run a Node that its binary works on',
    );
  }
  return pathToFileURL(path).href;
}

/** Returns a description of the failure, or undefined if the package loaded. */
function loadInChild(path: string, timers: Timers, limitMs: number): Promise<string | undefined> {
  return new Promise((resolve) => {
    // Set the input type explicitly, because NODE_OPTIONS may change it.
    const child = spawn(process.execPath, ['--input-type=commonjs', '-e', SCRIPT, path], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let stdout = '';
    let stderr = '';
    let timedOut = false;
    const limit = timers.after(limitMs, () => {
      timedOut = true;
      child.kill('SIGKILL');
    });
    child.stdout.on('data', (chunk) => {
      if (stdout.length < MAX_OUTPUT_BYTES) stdout += String(chunk);
    });
    child.stderr.on('data', (chunk) => {
      if (stderr.length < MAX_OUTPUT_BYTES) stderr += String(chunk);
    });
    const end = (problem: string | undefined) => {
      limit.cancel();
      resolve(problem);
    };
    child.on('error', (error) => end(error.message));
    child.on('close', (code, signal) => {
      if (timedOut) end(`timed out after ${limitMs} ms`);
      else if (code === 0 && stdout.includes('loaded')) end(undefined);
      else end([signal ?? `exit code ${code}`, errorLine(stderr)].filter(Boolean).join(': '));
    });
  });
}

/** Returns the most informative line of stderr: the first error message, or else the last line. */
function errorLine(stderr: string): string {
  const lines = stderr.split('\n').filter((line) => line.trim() !== '');
  return (lines.find((line) => /Error|what\(\)|abort/i.test(line)) ?? lines.at(-1) ?? '').trim();
}

function treeUnavailableError(what: string, remedy: string, cause?: unknown): KvError {
  return new KvError(
    'TREE_UNAVAILABLE',
    `the RocksDB backend is not available: ${what}. Either use storage.tree "tables" (in a new directory), or ${remedy}.`,
    { cause },
  );
}
