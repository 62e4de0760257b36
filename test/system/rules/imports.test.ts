/** Tests that the sources respect the import rules, and that each check flags a violating sample. */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import {
  cycles,
  folderCycles,
  importProblems,
  orphans,
  unreachableFolders,
  unshippedImports,
  upwardImports,
  upwardNodeImports,
} from './import_rules.ts';
import { FOLDERS } from './modules.ts';
import { projectRoot, readSources, type SourceFile, sourceFile } from './source_file.ts';

const product = readSources(['src', 'transports']);
const everything = readSources(['src', 'transports', 'test', 'bench', 'deploy', 'scripts']);
const ROOTS = [
  'src/index.ts',
  'src/client.ts',
  'src/otel.ts',
  'src/sim.ts',
  'src/layers/',
  'src/cli/',
  'src/console/main.tsx',
];
/** Entry points of worker threads. They are loaded by URL, not imported. */
const WORKERS = [
  'src/embedded/threads/reader_worker.ts',
  'src/storage/tables/jobs/job_worker.ts',
  'src/security/bcrypt_worker.ts',
];
/** Entry points of the development tools. */
const TOOLS = ['deploy/grafana/source/main.ts', 'scripts/build.ts', 'scripts/reference/main.ts'];
const ENTRY_POINTS = [...ROOTS, ...WORKERS, ...TOOLS, 'test/', 'bench/'];

const sample = (files: Record<string, string>): SourceFile[] =>
  Object.entries(files).map(([path, text]) => sourceFile(path, text));

test('every import follows the import rules', () => {
  assert.equal(importProblems(everything), []);
});

test('production code imports no tests, and only packages that are either installed or bundled', () => {
  const manifest: Record<string, object> = JSON.parse(
    readFileSync(join(projectRoot, 'package.json'), 'utf8'),
  );
  const installed = ['dependencies', 'peerDependencies'].flatMap((field) => Object.keys(manifest[field]!));
  const notices = readFileSync(join(projectRoot, 'build', 'THIRD_PARTY_NOTICES.txt'), 'utf8');
  const bundled = [...notices.matchAll(/^-{80}\n\n(\S+) /gm)].map(([, name]) => name!);
  assert.equal(unshippedImports(product, [...installed, ...bundled]), []);
  assert.equal(
    installed.filter((name) => bundled.includes(name)),
    [],
  );
  for (const name of ['zod', 'preact', 'bcryptjs', 'ioredis', 'assemblyscript'])
    assert.ok(bundled.includes(name), name);
  assert.match(notices, /^zod .*\n\nMIT License\n\nCopyright/m);
});

test('flags an import of an uninstalled package', () => {
  const shipped = ['../../transports/tcp.ts', 'node:fs', 'zod/mini'];
  const lacking = ['../../test/x.ts', '../../bench/x.ts', 'uvu/assert', 'node:gone'];
  const text = [...lacking, ...shipped].map((specifier) => `import '${specifier}';`).join('\n');
  assert.equal(
    unshippedImports(sample({ 'src/cli/a.ts': text }), ['zod']),
    lacking.map((one, i) => `src/cli/a.ts:${i + 1}: imports ${one}, which an installation lacks`),
  );
});

test('the source has no import cycles, including type imports', () => {
  assert.equal(cycles([...everything, ...readSources(['assembly'])]), []);
});

test('no import runs upward, and the architecture page lists the folders in the same order', () => {
  assert.equal(upwardImports(product), []);
  const page = readFileSync(join(projectRoot, 'docs/internals/architecture.md'), 'utf8');
  const rows = page.matchAll(/^\| `((?:src\/\w+|transports)\/)` /gm);
  assert.equal(
    Array.from(rows, ([, folder]) => folder),
    FOLDERS,
  );
});

test('the import checker detects an upward import, also of an entry point, and a new folder', () => {
  const files = sample({
    'src/index.ts': "import './server/a.ts';",
    'src/server/a.ts': "import '../index.ts';\nimport '../node/b.ts';",
    'src/node/b.ts': "import type { A } from '../server/a.ts';",
    'src/new/c.ts': '',
  });
  assert.equal(upwardImports(files), [
    'src/server/a.ts -> src/index.ts',
    'src/node/b.ts -> src/server/a.ts',
    'src/new/c.ts: its folder has no place in FOLDERS of test/system/rules/modules.ts',
  ]);
});

test('no import runs upward within the node', () => {
  assert.equal(upwardNodeImports(product), []);
  const files = sample({
    'src/node/node.ts': "import './calls/a.ts';",
    'src/node/calls/a.ts': "import type { N } from '../node.ts';\nimport '../waiters.ts';",
    'src/node/waiters.ts': "import './calls/a.ts';",
    'src/node/new/c.ts': '',
  });
  assert.equal(upwardNodeImports(files), [
    'src/node/calls/a.ts -> src/node/node.ts',
    'src/node/waiters.ts -> src/node/calls/a.ts',
    'src/node/new/c.ts: its folder has no place in NODE_ORDER of test/system/rules/modules.ts',
  ]);
});

test('sibling directories in src have no cyclic dependencies', () => {
  const sources = product.filter(({ path }) => path.startsWith('src/'));
  assert.equal(folderCycles(sources), []);
});

test('the import checker detects a cycle between directories', () => {
  const files = sample({
    'src/a/x.ts': "import type { Y } from '../b/deep/y.ts';",
    'src/a/z.ts': '',
    'src/b/deep/y.ts': "import { z } from '../../a/z.ts';",
  });
  assert.equal(folderCycles(files), ['src/a -> src/b -> src/a']);
});

test('every source file is imported somewhere', () => {
  assert.equal(orphans(everything, ENTRY_POINTS), []);
});

test('the package ships no unused directory', () => {
  assert.equal(unreachableFolders(product, ROOTS), []);
});

test('the import checker detects a forbidden package, a Node module in a pure folder and a missing file', () => {
  const problems = importProblems(
    sample({
      'src/kv/b.ts': "import { readFile } from 'node:fs';",
      'src/node/c.ts': "import * as z from 'zod';\nimport type pino from 'pino';",
      'src/storage/d.ts': "import 'level-rocksdb/binding';\nimport 'lmdb';",
      'src/wire/f.ts': "import { gone } from './gone.ts';",
      'transports/tcp.ts': "const net = await import('node:net');",
      'test/g.ts': "import 'lmdb';",
    }),
  );
  assert.equal(problems, [
    'src/kv/b.ts:1: is pure and may not import node:fs',
    'src/node/c.ts:2: may not import package pino',
    'src/storage/d.ts:2: may not import package lmdb',
    'src/wire/f.ts:1: imports ./gone.ts, which is no source of the project',
  ]);
});

test('the import checker reports each cycle once, whatever its length', () => {
  assert.equal(
    cycles(
      sample({
        'src/kv/a.ts': "import type { B } from './b.ts';",
        'src/kv/b.ts': "import { c } from './c.ts';",
        'src/kv/c.ts': "import { a } from './a.ts';",
        'src/kv/d.ts': "import { a } from './a.ts';",
        'assembly/e.ts': "import { f } from './f';",
        'assembly/f.ts': "import { e } from './e';",
      }),
    ),
    [
      'src/kv/a.ts -> src/kv/b.ts -> src/kv/c.ts -> src/kv/a.ts',
      'assembly/e.ts -> assembly/f.ts -> assembly/e.ts',
    ],
  );
});

test('the import checker detects unused files and directories', () => {
  const files = sample({
    'src/index.ts': "import { a } from './kv/a.ts';",
    'src/kv/a.ts': 'export const a = 1;',
    'src/kv/lost.ts': 'export const b = 1;',
    'src/backup/c.ts': "import { d } from './d.ts';",
    'src/backup/d.ts': 'export const d = 1;',
  });
  assert.equal(orphans(files, ROOTS), ['src/kv/lost.ts', 'src/backup/c.ts']);
  assert.equal(unreachableFolders(files, ROOTS), ['src/backup']);
});

test.run();
