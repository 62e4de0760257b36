/** Tests that the runner remembers passes, and each way in which it could remember one wrongly. */
import { execFile } from 'node:child_process';
import {
  chmodSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { temporaryDirectory } from '../processes.ts';
import { skipOnWindows } from '../skip.ts';
import { test } from '../suite.ts';
import { PassRecords } from './pass_records.ts';

const RUNNER = fileURLToPath(new URL('./main.js', import.meta.url));
const DAY_MS = 24 * 3_600_000;

/** `here` is a path in the project, and `scratch` one that is no input. */
const testSource = (statements: string): string => `
  import fs from 'node:fs';
  import * as child from 'node:child_process';
  import { createRequire } from 'node:module';
  import { Worker } from 'node:worker_threads';
  const here = (name) => new URL(name, import.meta.url).pathname;
  const scratch = (name) => process.env.SCRATCH + '/' + name;
  const reading = (name) => 'require("fs").readFileSync(' + JSON.stringify(here(name)) + ')';
  const fail = () => process.exit(1);
  ${statements};
  console.log('  Total:     1\\n  Passed:    1');
  process.exitCode = 0;
`;

class Project {
  root = temporaryDirectory();
  readonly scratch = temporaryDirectory();
  readonly memory = temporaryDirectory();
  output = '';

  /** @param tests the statements of each test file, which gets a process of its own */
  constructor(tests: Record<string, string>, files: Record<string, string> = {}) {
    for (const [name, statements] of Object.entries(tests))
      this.write(`${name}.slow.test.js`, testSource(statements));
    for (const [name, text] of Object.entries({ 'package.json': '{"type":"module"}', ...files }))
      this.write(name, text);
  }

  write(name: string, text: string): void {
    mkdirSync(dirname(join(this.root, name)), { recursive: true });
    writeFileSync(join(this.root, name), text);
  }

  /** Returns the sorted names of the files that ran. */
  async run(args: string[] = [], variables: NodeJS.ProcessEnv = {}): Promise<string[]> {
    const env = {
      ...{ ...process.env, KVORUM_TEST_ROOT: this.root, SCRATCH: this.scratch, NODE_V8_COVERAGE: '' },
      KVORUM_FULL: undefined,
      ...variables,
    };
    const words = [RUNNER, '--no-build', '--all', '--explain', '--memory', this.memory, ...args];
    const output = await new Promise<string>((resolve) =>
      execFile(process.execPath, words, { env }, (_, stdout, stderr) => resolve(stdout + stderr)),
    );
    assert.match(output, /^\d+ passed, \d+ failed/m, output);
    this.output = output;
    return [...new Set(output.match(/(?<=^(ok|FAIL|skip) +)\w+/gm))].sort();
  }

  records(): string[] {
    return readdirSync(this.memory, { recursive: true, encoding: 'utf8' })
      .filter((name) => name.endsWith('.gz'))
      .map((name) => join(this.memory, name));
  }
}

/** Each test depends on the file `in/NAME`, or on the one that `FILES` has for it. */
const READS: Record<string, string> = {
  sync: "fs.readFileSync(here('in/sync'))",
  promise: "await (await import('node:fs/promises')).readFile(new URL('in/promise', import.meta.url))",
  stream: "fs.createReadStream(here('in/stream')).resume()",
  imported: "await import('./in/outer.js')",
  required: "createRequire(import.meta.url)('./in/required.json')",
  copied: "fs.cpSync(here('in/copied'), scratch('copy'), { recursive: true })",
  linked: "fs.readFileSync(scratch('link/linked'))",
  spawned: "child.spawn(process.execPath, ['-e', reading('in/spawned')], { env: {} })",
  grandchild: "child.execFileSync(process.execPath, [here('in/forks.js')], { env: { NODE_OPTIONS: '' } })",
  killed:
    "child.spawnSync(process.execPath, ['-e', reading('in/killed') + '; process.kill(process.pid, 9)'])",
  thread: "new Worker(reading('in/thread'), { eval: true })",
  flagged: "new Worker(reading('in/flagged'), { eval: true, execArgv: [], env: {} })",
  isolated: "new Worker(reading('in/isolated'), { eval: true, env: {} })",
  argument: "child.spawnSync('ps', ['--help=' + here('in/argument')])",
  program: "child.spawnSync('sleep', { env: { PATH: here('in/bin') } })",
  scoped: "await import('./in/scope/empty.js')",
};
const FILES: Record<string, string> = {
  imported: 'in/inner.js',
  required: 'in/required.json',
  copied: 'in/copied/deep/file',
  grandchild: 'in/forked.js',
  program: 'in/bin/sleep',
  scoped: 'in/scope/package.json',
};
const fileOf = (name: string): string => FILES[name] ?? `in/${name}`;
const NAMES = Object.keys(READS).sort();

test('runs a file again only when something that it has read has changed', async () => {
  const project = new Project(
    { ...READS, other: '' },
    {
      ...Object.fromEntries(NAMES.map((name) => [fileOf(name), '{ }'])),
      'in/outer.js': "import './inner.js'",
      'in/forks.js': "(await import('node:child_process')).fork(new URL('forked.js', import.meta.url))",
      'in/scope/empty.js': '',
    },
  );
  symlinkSync(join(project.root, 'in'), join(project.scratch, 'link'));
  assert.is((await project.run()).length, NAMES.length + 1);
  project.write('in/unread', '');
  assert.equal(await project.run(), [], project.output);
  const count = NAMES.length + 1;
  assert.match(project.output, `remembered: ${count} of ${count} files`);
  assert.match(project.output, `\n${count} passed, 0 failed`);
  for (const name of NAMES) {
    // Neither the size nor the modification time shows the edit.
    const path = join(project.root, fileOf(name));
    const { atime, mtime } = statSync(path);
    writeFileSync(path, '{} ');
    utimesSync(path, atime, mtime);
  }
  assert.equal(await project.run(), NAMES);
});

test('runs a file again when a name comes or goes where it has looked', async () => {
  const tests = {
    // Other names may come and go beside it during the run.
    absent: "fs.existsSync(here('busy/later')); fs.rmdirSync(fs.mkdtempSync(here('busy/')))",
    deep: "fs.readdirSync(here('tree'), { recursive: true })",
    gone: "fs.existsSync(here('gone'))",
    listed: "await fs.promises.readdir(here('pages'))",
    mode: "fs.statSync(here('script'))",
    shadowed: "child.spawnSync('sleep', ['0'], { env: { PATH: here('bin') + ':' + process.env.PATH } })",
  };
  const project = new Project(tests, {
    gone: '',
    script: '',
    'pages/a': '',
    'tree/a/b': '',
    'bin/a': '',
    'busy/a': '',
  });
  await project.run();
  for (const name of ['pages/a', 'tree/a/b']) project.write(name, 'edited');
  assert.equal(await project.run(), []);
  for (const name of ['busy/later', 'tree/a/c', 'pages/b', 'bin/sleep']) project.write(name, '');
  rmSync(join(project.root, 'gone'));
  chmodSync(join(project.root, 'script'), 0o755);
  assert.equal(await project.run(), Object.keys(tests));
});

test('runs a file again with other variables, budgets or packages, but not in another checkout', async () => {
  const project = new Project({ named: 'process.env.ROUNDS', plain: '' });
  const both = ['named', 'plain'];
  assert.equal(await project.run([], { CI: '1' }), both);
  const copy = temporaryDirectory();
  cpSync(project.root, copy, { recursive: true });
  project.root = copy;
  assert.equal(await project.run([], { CI: undefined, WINDOWID: '7' }), []);
  assert.equal(await project.run([], { ROUNDS: '7' }), ['named']);
  assert.equal(await project.run([], { KVORUM_SEED: '77' }), both);
  assert.equal(await project.run(['--full']), both);
  project.write('node_modules/.package-lock.json', '{}');
  assert.equal(await project.run(), both);
});

test('gives a file the modules that an earlier file has loaded into their process', async () => {
  const project = new Project({}, { 'shared.js': '' });
  project.write('a.test.js', testSource("child.execSync('true')"));
  for (const name of ['b', 'c']) project.write(`${name}.test.js`, testSource("await import('./shared.js')"));
  await project.run(['--jobs', '1']);
  assert.equal(await project.run(['--jobs', '1']), ['a']);
  project.write('shared.js', ';');
  assert.equal(await project.run(['c.test']), ['c']);
});

test('always runs a file that skips a test or has unknown inputs, and says why', async () => {
  const tests = {
    indirect: `child.spawnSync(process.execPath, ['-e', 'child_process.spawnSync("cat")'])`,
    locked: "child.spawnSync('flock', [scratch('lock'), 'true'])",
    lost: `fs.unlinkSync(Object.keys(createRequire(import.meta.url).cache)
      .filter((name) => name.endsWith('.trace.cjs')).at(-1).slice(0, -4))`,
    shell: "child.exec('true')",
    skips: "console.log('skipped: needs more')",
    whole: "fs.readdirSync(here('.'), { recursive: true })",
  };
  const project = new Project(tests);
  await project.run();
  assert.equal(await project.run(), Object.keys(tests));
  assert.match(project.output, 'not remembered: indirect.slow.test.js: starts cat');
  assert.match(project.output, 'not remembered: lost.slow.test.js: lost its trace');
  assert.match(project.output, ' 0 failed');
});

test('remembers no pass when an input changes during the run, even if it changes back', async () => {
  // A file edits its input only once, so the inputs are at rest in the second run.
  const once = (name: string, edit: string): string => `
    fs.existsSync(here('${name}/file'));
    if (!fs.existsSync(scratch('${name}'))) { fs.writeFileSync(scratch('${name}'), ''); ${edit} }`;
  const edits = {
    edited: "fs.writeFileSync(here('edited/file'), 'new')",
    passing:
      "fs.writeFileSync(here('passing/file'), ''); fs.statSync(here('passing/file')); fs.rmSync(here('passing/file'))",
    removed: "fs.rmSync(here('removed/file'))",
    restored: "for (const text of ['new', 'old']) fs.writeFileSync(here('restored/file'), text)",
    swapped:
      "fs.renameSync(here('swapped'), scratch('aside')); fs.renameSync(scratch('spare'), here('swapped'))",
  };
  const project = new Project(
    Object.fromEntries(Object.entries(edits).map(([name, edit]) => [name, once(name, edit)])),
    Object.fromEntries(
      ['edited/file', 'passing/other', 'removed/file', 'restored/file', 'swapped/file'].map((name) => [
        name,
        'old',
      ]),
    ),
  );
  project.write('node_modules/.package-lock.json', '{}');
  cpSync(join(project.root, 'swapped'), join(project.scratch, 'spare'), { recursive: true });
  await project.run();
  for (const name of Object.keys(edits))
    assert.match(project.output, `${name}.slow.test.js: file ${name}/file changed during the run`);
  assert.equal(await project.run(), Object.keys(edits));
  assert.equal(await project.run(), []);
});

test('keeps running a file that has failed with its present inputs, whatever passed before or since', async () => {
  const project = new Project({
    broken: "if (fs.existsSync(scratch('broken'))) fail()",
    flaky:
      "fs.existsSync(here('fix')); if (fs.existsSync(scratch('flaky'))) fs.rmSync(scratch('flaky')), fail()",
  });
  await project.run();
  for (const name of ['broken', 'flaky']) writeFileSync(join(project.scratch, name), '');
  assert.equal(await project.run(['--rerun']), ['broken', 'flaky']);
  assert.match(project.output, 'flaky: flaky.slow.test.js');
  // Its pass in this run is like that of a second runner which ends later.
  assert.equal(await project.run(), ['broken', 'flaky']);
  assert.equal(await project.run(), ['broken', 'flaky']);
  project.write('fix', '');
  await project.run(['flaky']);
  assert.equal(await project.run(['flaky']), []);
});

test('serves two runners at once, and runs a file whose record is damaged', async () => {
  const project = new Project({ a: '', b: '', c: '' });
  await Promise.all([project.run(['--rerun']), project.run(['--rerun'])]);
  assert.equal(await project.run(), []);
  const records = project.records();
  assert.is(records.length, 6);
  // One record of each file is cut, flipped, or replaced by that of another file.
  const [cut, flipped, foreign] = [...new Map(records.map((path) => [dirname(path), path])).values()] as [
    string,
    string,
    string,
  ];
  const bytes = readFileSync(flipped);
  cpSync(cut, join(dirname(foreign), cut.slice(dirname(cut).length)));
  writeFileSync(cut, '');
  writeFileSync(flipped, bytes.with(20, bytes[20]! ^ 1));
  assert.equal(await project.run(), ['a', 'b', 'c']);
  assert.equal(await project.run(), []);
});

test('neither uses nor fills the memory when told so, or when it cannot be opened', async () => {
  const project = new Project({ a: 'if (process.env.NODE_OPTIONS !== "--no-warnings") fail()' });
  const variables = { NODE_OPTIONS: '--no-warnings' };
  assert.equal(await project.run(['--no-memory'], variables), ['a']);
  assert.equal(project.records(), []);
  await project.run([], variables);
  assert.match(project.output, '1 passed, 0 failed');
  for (const args of [['--no-memory'], ['--record'], ['--memory', join(project.root, 'package.json/x')]])
    assert.equal(await project.run(args, variables), ['a'], args[0]);
  assert.match(project.output, /passes are not remembered: ENOTDIR.*1 passed, 0 failed/s);
  assert.equal(await project.run([], variables), []);
});

test('drops records that are a week old, and all but the newest passes', () => {
  const records = new PassRecords(temporaryDirectory());
  const key = 'a'.repeat(64);
  const write = (passed: number | undefined, ageMs: number) =>
    records.write(key, { passed, inputs: [], digest: '', atMs: Date.now() - ageMs });
  write(99, 8 * DAY_MS);
  write(undefined, 6 * DAY_MS);
  assert.is(records.read(key).length, 1);
  for (let passed = 0; passed < 10; passed++) write(passed, passed * 60_000);
  assert.equal(
    records.read(key).map(({ passed }) => passed),
    [0, 1, 2, 3, 4, 5, 6, 7, undefined],
  );
});

if (!skipOnWindows('observed processes')) test.run();
