/** Tests that the project satisfies the source rules, and that each rule flags a violating sample. */

import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { readSources, type SourceFile, sourceFile } from './source_file.ts';
import {
  ASSEMBLY_RULES,
  commentWidth,
  fileNames,
  lineLimit,
  MAX_LINES,
  noAny,
  noBarrel,
  noHiddenTests,
  noObjectCast,
  noSilentCatch,
  oneAccount,
  oneWayToWarn,
  opensWithComment,
  optionsNotFlags,
  portsOnly,
  pureFolders,
  type Rule,
  SOURCE_RULES,
} from './source_rules.ts';

const sourceAt = (path: string, text: string): SourceFile => sourceFile(path, text);

/** Asserts that the rule reports exactly one violation for each sample. */
function assertFlags(rule: Rule, path: string, samples: readonly string[]): void {
  for (const sample of samples)
    assert.is(rule(sourceAt(path, sample)).length, 1, `must fire: ${path}: ${sample}`);
}
function assertAllows(rule: Rule, path: string, samples: readonly string[]): void {
  for (const sample of samples)
    assert.equal(rule(sourceAt(path, sample)), [], `must be silent: ${path}: ${sample}`);
}

test('the TypeScript sources pass every lint rule', () => {
  const problems = readSources(['src', 'transports', 'test', 'bench', 'deploy', 'scripts']).flatMap((file) =>
    SOURCE_RULES.flatMap((rule) => rule(file)),
  );
  assert.equal(problems, []);
});

test('the AssemblyScript sources pass their lint rules', () => {
  assert.equal(
    readSources(['assembly']).flatMap((file) => ASSEMBLY_RULES.flatMap((rule) => rule(file))),
    [],
  );
});

test('the lint scanner separates code from comments, strings, templates and regexes', () => {
  // biome-ignore-start lint/suspicious/noTemplateCurlyInString: the samples are sources
  const views = sourceAt(
    'x.ts',
    [
      'const a = "await"; // await',
      '/* await */ const b = `await ${await1} await`;',
      'const c = /await[/]await/.test(a) ? x / await2 / y : 1;',
      "return /'await/; const d = 'it\\'s await';",
      'const e = `${ { f: `await ${await3}` } }`; await4;',
    ].join('\n'),
  ).code;
  // biome-ignore-end lint/suspicious/noTemplateCurlyInString: the samples are sources
  assert.equal(views.match(/await\d?/g), ['await1', 'await2', 'await3', 'await4']);
});

test('the lint scanner finds every form of import, and which ones remain at run time', () => {
  const found = sourceAt(
    'x.ts',
    [
      "import a from './a.ts';",
      "import type { B } from './b.ts';",
      "import { type C, type D } from './c.ts';",
      "import {\n  type E,\n  f,\n} from './e.ts';",
      "import './g.ts';",
      "export { h } from './h.ts';",
      "export type { I } from './i.ts';",
      "const j = await import('./j.ts');",
      "// import './comment.ts';",
      'const text = "import \'./text.ts\'";',
      "import * as k from './k.ts';",
    ].join('\n'),
  ).imports.map((one) => `${one.specifier}${one.typeOnly ? ' type' : ''}`);
  assert.equal(found, [
    './a.ts',
    './b.ts type',
    './c.ts type',
    './e.ts',
    './g.ts',
    './h.ts',
    './i.ts type',
    './j.ts',
    './k.ts',
  ]);
});

test('lint flags clocks, randomness, timers, promises and process in pure modules', () => {
  const bad = [
    'const now = Date.now();',
    'const x = Math.random();',
    'setTimeout(run, 5);',
    'setInterval(run, 5);',
    'setImmediate(run);',
    'queueMicrotask(run);',
    'async function f() {}',
    'const x = await y;',
    'return Promise.resolve();',
    'process.exit();',
    'console.log(1);',
    'const t = performance.now();',
  ];
  assertFlags(pureFolders, 'src/raft/x.ts', bad);
  assertFlags(pureFolders, 'src/kv/x.ts', bad);
  assertAllows(pureFolders, 'src/node/x.ts', bad);
  assertAllows(pureFolders, 'src/raft/x.ts', [
    '// process.exit(), await, Date.now()',
    'const text = "await Promise";',
    'let x: MaybePromise<number>; this.process(x);',
  ]);
});

test('lint flags a cast with Object', () => {
  assertFlags(noObjectCast, 'src/layers/x.ts', ['const { a } = Object(value);', "'a' in Object(value);"]);
  assertAllows(noObjectCast, 'src/layers/x.ts', ['isObject(value);', 'Object.keys(value);', 'z.Object(a);']);
});

test('lint flags a warning that bypasses emitWarning', () => {
  assertFlags(oneWayToWarn, 'src/layers/x.ts', ["process.emitWarning('x');"]);
  assertAllows(oneWayToWarn, 'src/foundation/process/warnings.ts', ["process.emitWarning('x');"]);
});

test("lint flags a second account of the node's condition, and a part that takes the whole replicator", () => {
  assertFlags(oneAccount, 'src/node/calls/x.ts', [
    'await disk.spaceLeftBytes(path);',
    "if (status.health === 'NO_SPACE') return;",
    "import type { Replicator } from '../replication/replicator.ts';",
  ]);
  assertAllows(oneAccount, 'src/node/calls/x.ts', [
    "import type { Uses } from '../replication/replicator.ts';",
  ]);
  assertAllows(oneAccount, 'src/storage/x.ts', ['await disk.spaceLeftBytes(path);']);
});

test("lint flags a flag in a library's message", () => {
  const bad = ["throw invalid('set join (--join)');", "const rule = '--join needs an empty directory';"];
  assertFlags(optionsNotFlags, 'src/server/x.ts', bad);
  assertAllows(optionsNotFlags, 'src/cli/x.ts', bad);
  assertAllows(optionsNotFlags, 'src/server/x.ts', [
    "spelled('join', '--join')",
    "'run kvorum check --salvage'",
    'if (--left < 0) return;',
  ]);
});

test('lint flags time and randomness that bypass the injected interfaces', () => {
  const bad = [
    'const now = Date.now();',
    'const now = new Date();',
    'const x = Math.random();',
    'setTimeout(run, 5);',
    'setInterval(run, 5);',
    'setImmediate(run);',
    'queueMicrotask(run);',
    'performance.now();',
    'const id = randomUUID();',
    'AbortSignal.timeout(5);',
  ];
  for (const path of ['src/node/x.ts', 'src/storage/x.ts', 'src/client/x.ts', 'transports/x.ts'])
    assertFlags(portsOnly, path, bad);
  for (const path of [
    'src/foundation/real_ports.ts',
    'src/cli/x.ts',
    'src/index.ts',
    'test/x.ts',
    'bench/x.ts',
  ])
    assertAllows(portsOnly, path, bad);
  assertAllows(portsOnly, 'transports/x.ts', ['socket.setTimeout(5);', 'new Date(record.expiresAtMs);']);
});

test('lint flags code that would make simulations nondeterministic', () => {
  const bad = [
    "import { setTimeout } from 'node:timers/promises';",
    "import { EventEmitter } from 'node:events';",
    "import { realPorts } from '../foundation/real_ports.ts';",
    'process.nextTick(run);',
    'const start = process.hrtime();',
    'const ref = new WeakRef(node);',
    'names.sort((a, b) => a.localeCompare(b));',
    'const now = Date.now();',
  ];
  for (const path of [
    'src/node/x.ts',
    'src/storage/x.ts',
    'src/client/x.ts',
    'src/sim/x.ts',
    'test/sim/harness/x.ts',
  ])
    assertFlags(portsOnly, path, bad);
  for (const path of [
    'src/cli/x.ts',
    'src/foundation/real_ports.ts',
    'src/sim/core/scheduler.ts',
    'test/x.ts',
  ])
    assertAllows(portsOnly, path, bad);
  assertAllows(portsOnly, 'src/sim/x.ts', [
    "import type { Socket } from 'node:net';",
    "import { crc32 } from 'node:zlib';",
    'this.process.kill();',
    'process.random.next();',
  ]);
});

test('lint flags the any type and suppressed compiler errors', () => {
  assertFlags(noAny, 'src/x.ts', [
    'let x: any;',
    'const y = x as any;',
    'let z: any[];',
    'let m: Map<string, any>;',
    '// @ts-ignore',
    '/* @ts-expect-error */',
  ]);
  assertAllows(noAny, 'src/x.ts', [
    '// any of them',
    'Promise.any(list);',
    'const s = "any";',
    'let anything: many;',
  ]);
});

test('lint flags barrel files', () => {
  assertFlags(noBarrel, 'src/kv/all.ts', [
    "export { a } from './a.ts';",
    "import { a } from './a.ts';\nexport { a };",
  ]);
  assertFlags(noBarrel, 'src/kv/x.ts', ["export * from './a.ts';\nexport const b = 1;"]);
  assertFlags(noBarrel, 'src/kv/index.ts', ['export const a = 1;']);
  assertAllows(noBarrel, 'src/kv/x.ts', [
    "import { a } from './a.ts';\nexport const b = a;\nexport { a };",
    "import './side_effect.ts';",
    "export { crc32 } from 'node:zlib';",
  ]);
  assertAllows(noBarrel, 'src/index.ts', ["export { a } from './a.ts';"]);
});

test('lint flags files that are too long', () => {
  const long = (lines: number): string => '// line\n'.repeat(lines);
  assertFlags(lineLimit, 'src/x.ts', [long(MAX_LINES + 1)]);
  assertFlags(lineLimit, 'assembly/x.ts', [long(MAX_LINES + 1)]);
  assertAllows(lineLimit, 'src/x.ts', [long(MAX_LINES)]);
});

test('lint flags files without a header comment', () => {
  assertFlags(opensWithComment, 'src/x.ts', [
    "import './a.ts'; // late",
    '',
    '#!/usr/bin/env node\nconst a = 1;',
  ]);
  assertAllows(opensWithComment, 'src/x.ts', ['/** Why. */', '// Why.', '#!/usr/bin/env node\n/** Why. */']);
});

test('lint flags generic file names', () => {
  for (const path of [
    'src/utils.ts',
    'src/raft/helpers.ts',
    'src/common/x.ts',
    'src/log_manager.ts',
    'src/Engine.ts',
  ])
    assertFlags(fileNames, path, ['']);
  for (const path of ['src/kv/model/command.ts', 'test/a/b.slow.test.ts', 'test/x.test.ts'])
    assertAllows(fileNames, path, ['']);
});

test('lint flags swallowed errors', () => {
  assertFlags(noSilentCatch, 'src/x.ts', [
    'try { a(); } catch {}',
    'try { a(); } catch (error) {\n}',
    'a().catch(() => {});',
    'a().catch((_error) => undefined);',
  ]);
  assertAllows(noSilentCatch, 'src/x.ts', [
    'try { a(); } catch { /* it was only a hint */ }',
    'try { a(); } catch (error) { report(error); }',
    'a().catch((error) => report(error));',
    "const text = 'catch {}';",
    '// Whoever waits sees it.\na().catch(() => undefined);',
  ]);
});

test('lint flags skipped and focused tests', () => {
  assertFlags(noHiddenTests, 'test/x.test.ts', ["test.only('a', run);", "test.skip('a', run);"]);
  assertAllows(noHiddenTests, 'test/x.test.ts', ["test('only', run);"]);
});

test('lint flags a comment wider than the line limit, but not a long string', () => {
  const long = 'x'.repeat(108);
  assertFlags(commentWidth, 'src/a.ts', [`// ${long}`, `/**\n * ${long}\n */`, `a(); // ${long}`]);
  assertAllows(commentWidth, 'src/a.ts', [`// ${long.slice(1)}`, `a('// ${long}');`]);
});

test.run();
