/** Compiles programs against the built declarations: a call that is refused at run time is a type error. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { test } from '../../suite.ts';

const ROOT = fileURLToPath(new URL('../../../../', import.meta.url));
const HEAD = [
  `import type { KeyEntry, RangeOptions, ScanOptions, Store } from ${JSON.stringify(join(ROOT, 'build/src/client.js'))};`,
  'declare const store: Store;',
  "const page = { prefix: 'p/', limit: 1 };",
  "const own = { prefix: 'p/', requestId: 7 };",
];
const ACCEPTED = [
  "store.scan('p/', { limit: 1, reverse: true });",
  "store.scan({ key: 'a', sortOrder: 'descend', minModRevision: 1 });",
  'store.scan(own);',
  '(shared: RangeOptions) => [store.scan(shared), store.range(shared), store.count(shared)];',
  'store satisfies { scan(options: ScanOptions): AsyncIterable<KeyEntry<Uint8Array | undefined>> };',
  "store.range('p/', { reverse: true });",
  "store.count('p/');",
  "store.deleteRange({ key: 'a', end: 'c' });",
  "store.scan('p/') satisfies AsyncIterable<KeyEntry<Uint8Array>>;",
  'store.scan(page) satisfies AsyncIterable<KeyEntry<Uint8Array>>;',
  "store.scan('p/', { keysOnly: true }) satisfies AsyncIterable<KeyEntry<undefined>>;",
  "store.auth.role('r').then(({ grants }) => store.auth.revoke('r', grants[0]));",
];
const REFUSED = [
  "store.scan({ prefix: 'p/', offset: 1 });",
  "store.scan({ prefix: 'p/', limt: 1 });",
  "store.scan({ sortTarget: 'value' });",
  "store.scan('p/', { prefix: 'q/' });",
  "store.scan('a', 'z');",
  "store.range({ prefix: 'p/', startAfter: 'p/1' });",
  "store.count({ prefix: 'p/', limit: 1 });",
  "store.watch('p/');",
  "store.deleteRange('p/');",
  'store.deleteRange(page);',
  "store.txn({ then: [{ type: 'deleteRange', ...page }] });",
  'store.txn({ conditions: [], then: [] });',
  "store.txn({ compare: [{ key: 'a', version: 1, value: 'v' }], then: [] });",
  "store.txn({ compare: [{ key: 'a', exists: true, op: '!=' }], then: [] });",
  "store.batch([{ type: 'delete', key: 'a', prevKv: true }]);",
  "store.put('a', 'v', { NX: true });",
  "store.put('a', 'v', {}, {});",
  "store.lock('l', { timeout: 1 });",
  'store.leases.list({ trace: undefined });',
  "store.auth.grant('r', 'read', { key: 'a', prefix: 'p/' });",
  'store.scan({ keysOnly: Math.random() < 1 }) satisfies AsyncIterable<KeyEntry<Uint8Array>>;',
];

test('TypeScript reports exactly the calls that the store rejects at run time', () => {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-types-'));
  try {
    const lines = [...HEAD, ...ACCEPTED, ...REFUSED];
    writeFileSync(join(directory, 'calls.mts'), lines.join('\n'));
    const compilerOptions = {
      ...{ strict: true, noEmit: true, skipLibCheck: true, module: 'nodenext', target: 'esnext' },
      ...{ types: ['node'], typeRoots: [join(ROOT, 'node_modules/@types')] },
    };
    writeFileSync(
      join(directory, 'tsconfig.json'),
      JSON.stringify({ compilerOptions, files: ['calls.mts'] }),
    );
    const { stdout } = spawnSync(
      join(ROOT, 'node_modules/.bin/tsc'),
      ['-p', directory, '--pretty', 'false'],
      {
        encoding: 'utf8',
      },
    );
    const reported = [...stdout.matchAll(/calls\.mts\((\d+),/g)].map(([, line]) => lines[Number(line) - 1]);
    assert.equal([...new Set(reported)], REFUSED, stdout);
  } finally {
    rmSync(directory, { recursive: true });
  }
});

test.run();
