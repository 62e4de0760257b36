/** Counts what a short program loads and starts. `npm run bench -- small` measures the time that it takes. */
import { execFileSync } from 'node:child_process';
import { readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { buildSync } from 'esbuild';
import * as assert from 'uvu/assert';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const BUNDLES = new URL('../../../esm/', import.meta.url).href;

interface Work {
  /** The URLs of the package's files that were loaded. */
  readonly files: string[];
  /** The names of the package's functions that were called. */
  readonly called: string[];
  readonly processes: number;
  readonly threads: number;
}

function workOf(program: string): Work {
  const code = `import { Session } from 'node:inspector/promises';
    import { subscribe } from 'node:diagnostics_channel';
    let processes = 0, threads = 0;
    subscribe('child_process', () => processes++);
    subscribe('worker_threads', () => threads++);
    const session = new Session();
    session.connect();
    await session.post('Profiler.enable');
    await session.post('Profiler.startPreciseCoverage', { callCount: true });
    ${program}
    const { result } = await session.post('Profiler.takePreciseCoverage');
    const scripts = result.filter(({ url }) => url.startsWith(${JSON.stringify(BUNDLES)}));
    const called = scripts.flatMap(({ functions }) => functions)
      .filter(({ ranges }) => ranges[0].count > 0).map(({ functionName }) => functionName);
    console.log(JSON.stringify({ files: scripts.map(({ url }) => url), called, processes, threads }));`;
  return JSON.parse(
    execFileSync(process.execPath, ['--input-type=module', '--eval', code], { encoding: 'utf8' }),
  );
}

const importOf = (name: string): string => `await import(${JSON.stringify(`${BUNDLES}${name}`)})`;
const bytesOf = ({ files }: Work): number => files.reduce((sum, url) => sum + statSync(new URL(url)).size, 0);
const putAndClose = (options: object = {}): Work =>
  workOf(`const { open } = ${importOf('index.js')};
    const store = await open(${JSON.stringify({ path: join(temporaryDirectory(), 'data'), ...options })});
    await store.put('a', 'x');
    await store.close();`);

let short: Work;
test.before(() => {
  short = putAndClose();
});

test('loads at most 1.49 MB when a program opens, puts and closes', () => {
  assert.ok(bytesOf(short) <= 1_490_000, `${bytesOf(short)} bytes`);
});

test('starts no thread, and no process but those that lock the directory and LOCK', () => {
  assert.equal([short.threads, short.processes], [0, process.platform === 'linux' ? 2 : 0]);
});

test('builds no schema when a new store has default settings', () => {
  // Every schema that zod builds passes through this function.
  const buildsSchema = ({ called }: Work): boolean => called.includes('normalizeParams');
  assert.ok(buildsSchema(putAndClose({ config: { storage: { durability: 'os' } } })));
  assert.not(buildsSchema(short));
});

test('keeps the names of functions, classes and private methods for stack traces', () => {
  for (const name of [/^lockDirectory$/, /^_?KvorumNode$/, /^#stop$/])
    assert.ok(
      short.called.some((called) => name.test(called)),
      String(name),
    );
});

test('does not load the node when a program only imports the entry points', () => {
  const { exports } = JSON.parse(readFileSync(new URL('../../package.json', BUNDLES), 'utf8'));
  const names = JSON.stringify(exports).match(/(?<=build\/esm\/)\w+\.js/g)!;
  const hasNode = ({ files }: Work): boolean =>
    files.some((url) => /class _?KvorumNode\b/.test(readFileSync(new URL(url), 'utf8')));
  assert.ok(hasNode(short));
  assert.not(hasNode(workOf(names.map(importOf).join(';'))));
});

test('lets a bundler drop what a program does not import from kvorum/client', () => {
  for (const [names, maxBytes] of [
    ['KvError, encodeTuple, jsonCodec', 17_200],
    ['connect', 290_000],
  ] as const) {
    const stdin = { contents: `export { ${names} } from './client.js';`, resolveDir: fileURLToPath(BUNDLES) };
    const { outputFiles } = buildSync({
      stdin,
      bundle: true,
      minify: true,
      format: 'esm',
      platform: 'node',
      write: false,
      logLevel: 'error',
    });
    const bytes = outputFiles[0]!.contents.length;
    assert.ok(bytes <= maxBytes, `${names}: ${bytes} bytes`);
  }
});

test.run();
