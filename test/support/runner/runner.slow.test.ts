/** Tests the test runner on generated test files: failures, retries, skips, shared processes and totals. */
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { test } from '../suite.ts';
import { CLUSTER_FILES, LONG_FILES } from './test_files.ts';
import { type FileResult, runInOneProcess } from './test_process.ts';

const RUNNER = fileURLToPath(new URL('./main.js', import.meta.url));

/**
 * Returns the source of a file that prints the result of one test. `fails` is an expression over `life`, the
 * number of times the file has run.
 */
const testSource = (fails: string): string => `
  import { appendFileSync, readFileSync } from 'node:fs';
  const lives = new URL(import.meta.url + '.lives');
  appendFileSync(lives, '.');
  const life = readFileSync(lives, 'utf8').length;
  const failed = ${fails};
  console.log('life ' + life + ' of it');
  console.log('  Total:     1\\n  Passed:    ' + (failed ? 0 : 1));
  process.exitCode = failed ? 1 : 0;
`;

/** Returns the source of a real test file with these statements. */
const suiteSource = (statements: string): string => `
  import { test } from '${new URL('../suite.js', import.meta.url).href}';
  import { skip } from '${new URL('../skip.js', import.meta.url).href}';
  ${statements};
  test.run();
`;
const oneTest = (body = ''): string => suiteSource(`test('t', async () => { ${body} })`);

const parent = mkdtempSync(join(tmpdir(), 'kvorum-runner-'));
test.after(() => rmSync(parent, { recursive: true }));

function folderWith(sources: Readonly<Record<string, string>>): string {
  const root = mkdtempSync(join(parent, 'tests-'));
  for (const [name, source] of Object.entries({ ...sources, 'package.json': '{"type":"module"}' })) {
    mkdirSync(dirname(join(root, name)), { recursive: true });
    writeFileSync(join(root, name), source);
  }
  return root;
}

interface Run {
  readonly status: number | null;
  readonly lines: string[];
}

function runExactly(root: string, ...args: string[]): Run {
  const env = { ...process.env, KVORUM_TEST_ROOT: root, NODE_V8_COVERAGE: '' };
  const { status, stdout } = spawnSync(process.execPath, [RUNNER, '--no-build', '--jobs', '1', ...args], {
    env,
    encoding: 'utf8',
  });
  return { status, lines: stdout.trim().split('\n') };
}

const runIn = (root: string, ...args: string[]): Run => runExactly(root, '--all', ...args);

function run(files: Readonly<Record<string, string>>): Run {
  return runIn(
    folderWith(Object.fromEntries(Object.entries(files).map(([name, fails]) => [name, testSource(fails)]))),
  );
}

/** Returns the mark and the name of each file, in the order of the run. */
const verdicts = (lines: readonly string[]): string[] =>
  lines.flatMap((line) => /^(ok|FAIL|skip) +(\w+)\S+\.js /.exec(line)?.slice(1).join(' ') ?? []);

test('the test runner accepts a source path, and runs nothing for a bad option or filter', () => {
  const root = folderWith({ 'raft/a.test.js': testSource('false') });
  for (const args of [['raft', 'rafft'], [''], ['--quik'], ['--jobs', '0']])
    assert.equal(runIn(root, ...args), { status: 2, lines: [''] }, args.join(' '));
  assert.is(runIn(root, 'test/raft/a.test.ts').lines.at(-1), '1 passed, 0 failed');
});

test('the test runner passes a slow test that succeeds on retry, and shows both runs', () => {
  const { status, lines } = run({ 'a.test.js': 'false', 'b.slow.test.js': 'life === 1' });
  assert.is(status, 0);
  assert.equal(lines.slice(-3), ['flaky: b.slow.test.js', 'retried: 1', '2 passed, 0 failed']);
  assert.ok(lines.includes('life 1 of it'), 'what the first run printed');
  assert.ok(lines.some((line) => line.startsWith('ok   b.slow.test.js')));
});

test('the test runner allows two flaky files, and fails on a third', () => {
  const two = { 'a.slow.test.js': 'life === 1', 'b.slow.test.js': 'life === 1' };
  assert.is(run(two).status, 0);
  const { status, lines } = run({ ...two, 'c.slow.test.js': 'life === 1' });
  assert.is(status, 1);
  assert.equal(lines.slice(-3), [
    'failed: 3 files are flaky, allowed: 2',
    'retried: 3',
    '3 passed, 0 failed',
  ]);
});

test('the test runner fails a slow test that fails twice', () => {
  const { status, lines } = run({ 'b.slow.test.js': 'true' });
  assert.is(status, 1);
  assert.equal(lines.slice(-3), ['failed: b.slow.test.js', 'retried: 1', '0 passed, 1 failed']);
  assert.ok(lines.includes('life 1 of it') && lines.includes('life 2 of it'));
});

test('the test runner does not retry a quick test', () => {
  const { status, lines } = run({ 'a.test.js': 'life === 1' });
  assert.is(status, 1);
  assert.equal(lines.slice(-2), ['failed: a.test.js', '0 passed, 1 failed']);
});

test('the test runner does not retry a slow file that guards the core, even a long one', () => {
  const names = [
    'kv/a.slow.test.js',
    'node/crash_points.slow.test.js',
    'raft/schedules.slow.test.js',
    'storage/a.slow.test.js',
    CLUSTER_FILES[0]!,
  ];
  const root = folderWith(Object.fromEntries(names.map((name) => [name, testSource('life === 1')])));
  const { status, lines } = runExactly(root, '--full');
  assert.equal([status, lines.at(-1)], [1, '0 passed, 5 failed']);
  assert.not.ok(lines.includes('life 2 of it'));
});

test('the test runner shares a process among quick files, but resets environment variables', () => {
  const { lines } = runIn(
    folderWith({
      'a.test.js': oneTest("globalThis.first = true; process.env.LEFT = '1'"),
      'b.test.js': oneTest("if (!globalThis.first || process.env.LEFT) throw new Error('wrong state')"),
      'c.test.js': `// alone: why\n${oneTest("if (globalThis.first) throw new Error('shared')")}`,
    }),
  );
  assert.is(lines.at(-1), '3 passed, 0 failed');
});

test('the test runner reports the right file, and runs the rest, when a shared process fails', () => {
  const { status, lines } = runIn(
    folderWith({
      'a.test.js': oneTest(),
      'b.test.js': oneTest("setTimeout(() => { throw new Error('after the last test'); }, 50)"),
      'c.test.js': oneTest('await new Promise(() => {})'),
      'd.test.js': oneTest(),
      'e.test.js': 'no program',
      'f.test.js': oneTest(),
      'g.test.js': '',
      'h.test.js': suiteSource("test.before(() => { throw new Error('hook'); }); test('t', () => {})"),
      'i.test.js': oneTest(),
    }),
  );
  assert.is(status, 1);
  assert.is(verdicts(lines).join(), 'ok a,FAIL b,FAIL c,ok d,FAIL e,ok f,FAIL g,FAIL h,ok i');
  assert.ok(lines.includes('in one process after: a.test.js'));
});

test('the test runner kills the process and reports the file that leaves a handle open', async () => {
  const root = folderWith({
    'a.js': oneTest(),
    'b.js': oneTest('setInterval(() => {}, 1000)'),
    'c.js': oneTest(),
  });
  const files = ['a.js', 'b.js', 'c.js'].map((name) => {
    return { name, path: join(root, name), sourcePath: '', source: '', slow: false, seconds: 1 };
  });
  const results: FileResult[] = [];
  const left = await runInOneProcess(files, {
    env: { ...process.env, NODE_V8_COVERAGE: '' },
    limitMs: ({ name }) => (name === 'b.js' ? 300 : 60_000),
    onResult: (result) => results.push(result),
  });
  assert.equal(
    results.map(({ failed }) => failed),
    [0, 1],
  );
  assert.match(results[1]!.output, 'killed: took longer');
  assert.equal(left, files.slice(2));
});

test('the test runner counts and lists skips, and fails on them with --no-skips', () => {
  const root = folderWith({
    'a.test.js': suiteSource(
      "test('one', () => {}); test('two', () => { skip('needs x'); skip('needs y'); })",
    ),
    'b.test.js': suiteSource("skip('needs z'); test('three', () => {})"),
    'c.test.js': suiteSource("skip('needs all')"),
  });
  const { status, lines } = runIn(root);
  assert.is(status, 0);
  assert.equal(lines.slice(-4), [
    'skipped: a.test.js: "two": needs x; needs y',
    'skipped: b.test.js: needs z',
    'skipped: c.test.js: needs all',
    '2 passed, 0 failed, 3 skipped',
  ]);
  assert.is(runIn(root, '--no-skips', 'a.test').status, 1);
  assert.is(runIn(root, '--no-skips', '--allow-skip', 'needs z', 'b.test').status, 0);
  const other = runIn(root, '--no-skips', '--allow-skip', 'needs z', 'b.test', 'c.test');
  assert.equal([other.status, other.lines.at(-2)], [1, 'failed: --no-skips forbids 1 of the skips']);
});

test('the test runner starts the longest file first, and updates recorded durations on request', () => {
  const passing = testSource('false');
  const record = '{"a.slow.test.js": 500, "b.slow.test.js": 900, "gone.test.js": 1}';
  const root = folderWith({ 'a.slow.test.js': passing, 'b.slow.test.js': passing, 'seconds.json': record });
  assert.equal(verdicts(runIn(root, '--record').lines), ['ok b', 'ok a']);
  const seconds: Record<string, number> = JSON.parse(readFileSync(join(root, 'seconds.json'), 'utf8'));
  assert.equal(Object.keys(seconds), ['a.slow.test.js', 'b.slow.test.js']);
  assert.is.not(seconds['b.slow.test.js'], 900);
});

test('the test runner starts a file that is marked as last after the others', () => {
  const passing = testSource('false');
  const root = folderWith({ 'a.slow.test.js': `// last: why\n${passing}`, 'b.test.js': passing });
  assert.equal(verdicts(runIn(root).lines), ['ok b', 'ok a']);
});

test('the test runner omits long-running files without --full, and reports no skip', () => {
  const root = folderWith({ 'a.test.js': testSource('false'), [LONG_FILES[0]!]: testSource('false') });
  const { lines } = runIn(root);
  assert.equal([lines[0], lines.at(-1)], ['1 files; 1 long ones run only with --full', '1 passed, 0 failed']);
  assert.is(runExactly(root, '--full').lines.at(-1), '2 passed, 0 failed');
  assert.equal(verdicts(runExactly(root, '--long').lines), ['ok api']);
});

test('the test runner runs the quick files and a cluster by default, and says how to run the rest', () => {
  const passing = testSource('false');
  const root = folderWith({
    'a.test.js': passing,
    'b.test.js': `// needs: etcd\n${passing}`,
    'c.slow.test.js': passing,
    'd.test.js': passing,
    'seconds.json': '{ "d.test.js": 3 }',
    [CLUSTER_FILES[0]!]: passing,
  });
  const { lines } = runExactly(root);
  assert.equal(verdicts(lines), ['ok system', 'ok a']);
  assert.match(lines.at(-2)!, /`npm test -- --all`.*`npm test -- --full`/);
  assert.equal(verdicts(runExactly(root, 'c.slow').lines), ['ok c']);
});

test.run();
