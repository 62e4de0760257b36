/**
 * Checks that a failed embedded store reports the cause in every later call, and that a store that runs out
 * of file descriptors waits for them.
 */
import { spawnSync } from 'node:child_process';
import { renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { type EmbeddedStore, KvError, open } from '../../../src/index.ts';
import { failureIfAny } from '../../support/outcomes.ts';
import { killAll, temporaryDirectory } from '../../support/processes.ts';
import { skip } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';

const SMALL_STORAGE = {
  durability: 'os',
  memtableSizeBytes: 1 << 20,
  segmentSizeBytes: 1 << 16,
  preallocateBytes: 1 << 12,
} as const;

async function writeUntilFailure(store: EmbeddedStore): Promise<KvError | undefined> {
  for (let i = 0; i < 20_000; i++) {
    const failure = await failureIfAny(store.put(`k${i}`, 'v'.repeat(500)));
    if (failure !== undefined) return failure;
  }
  return undefined;
}

function assertReportsCause(error: KvError | undefined, path: string): void {
  assert.is(error?.code, 'STORAGE_FAILED');
  assert.is(error?.retryable, false);
  assert.match(error?.message ?? '', 'moved or removed while it was open');
  assert.ok(String(error?.details['file']).startsWith(path), `details: ${JSON.stringify(error?.details)}`);
  assert.ok(error?.cause instanceof KvError && error.cause.cause instanceof Error);
}

for (const what of ['removed', 'renamed']) {
  test(`reports the cause in every failing call when the data directory is ${what}`, async () => {
    const path = join(temporaryDirectory(), 'data');
    const told: string[] = [];
    const nothing = (): void => undefined;
    const logger = {
      debug: nothing,
      info: nothing,
      warn: nothing,
      error: (message: string) => told.push(message),
    };
    const store = await open({ path, config: { storage: SMALL_STORAGE }, logger });
    if (what === 'removed') rmSync(path, { recursive: true });
    else renameSync(path, `${path}-elsewhere`);
    assertReportsCause(await writeUntilFailure(store), path);
    assertReportsCause(await failureIfAny(store.put('later', '1')), path);
    assertReportsCause(await failureIfAny(store.get('k0')), path);
    assertReportsCause(await failureIfAny(store.scan()[Symbol.asyncIterator]().next()), path);
    assert.equal(told, ['the node has failed and rejects all further requests']);
    await store.close();
  });
}

const entry = (name: string): string =>
  JSON.stringify(new URL(`../../../esm/${name}.js`, import.meta.url).href);
const STORAGE = "storage: { durability: 'os', memtableSizeBytes: 1 << 20 }";
const OPENERS = {
  store: `const store = await open({ path: 'data', config: { ${STORAGE} } });
const close = () => store.close();`,
  server: `const { memoryNetwork } = await import(${entry('transports')});
const server = await startServer({ path: 'data', config: { ${STORAGE}, server: { clientListen: "127.0.0.1:0" } }, transport: memoryNetwork().transport("a") });
const { store } = server;
const close = () => server.stop();`,
};

/** The descriptors run out before the first flush, and stay so for several rounds of every periodic job. */
const exhaustionProgram = (opener: string): string => `
import * as fs from 'node:fs';
const { open, startServer } = await import(${entry('index')});
${opener}
await store.put('first', '');
const taken = [];
try { for (;;) taken.push(fs.openSync('/dev/null')); } catch (error) { console.log(error.code); }
const waits = new Promise((resolve) => process.on('warning', resolve));
for (let i = 0; i < 3000; i++) await store.put('k' + i, 'v'.repeat(500));
await waits;
await new Promise((resolve) => setTimeout(resolve, 2500));
for (const fd of taken) fs.closeSync(fd);
for (let i = 0; i < 9000; i++) await store.put('k' + i, 'v'.repeat(500));
await close();
console.log('all written');
`;

for (const [what, opener] of Object.entries(OPENERS)) {
  test(`a ${what} survives when the process temporarily runs out of file descriptors`, () => {
    if (process.platform === 'win32') return skip('needs ulimit, which Windows lacks');
    const words = ['-c', 'ulimit -n 400 && exec "$@"', 'sh', process.execPath, '--input-type=module', '-'];
    const { stdout, stderr } = spawnSync('sh', words, {
      cwd: temporaryDirectory(),
      input: exhaustionProgram(opener),
      encoding: 'utf8',
    });
    assert.match(stdout, /EMFILE\n.*all written\n$/s, stderr);
    assert.match(stderr, 'out of file descriptors');
  });
}

test.after(killAll);

test.run();
