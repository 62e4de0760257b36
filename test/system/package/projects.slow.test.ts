/**
 * Tests the packed npm package in typical user projects: ES modules, CommonJS, TypeScript with each module
 * resolution mode, esbuild, webpack and Jest. Each writes enough to trigger a flush, reopens the store and
 * reads.
 */
import { execFile } from 'node:child_process';
import { cpSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const root = join(dirname(fileURLToPath(import.meta.url)), '..', '..', '..', '..');
const project = join(temporaryDirectory(), 'project');
const TIMEOUT_MS = 180_000;

/** Keep the variables that npm sets for our scripts out of the test project's environment. */
const env = Object.fromEntries(
  Object.entries(process.env).filter(
    ([name]) =>
      !/^npm_(package|lifecycle|command|execpath|config_allow_scripts)|^NODE_V8_COVERAGE$/.test(name),
  ),
);

async function run(command: string, args: readonly string[], cwd = project): Promise<string> {
  try {
    const { stdout } = await promisify(execFile)(command, args, { cwd, env, timeout: TIMEOUT_MS });
    return stdout;
  } catch (error) {
    const { stdout = '', stderr = '' } = error as { stdout?: string; stderr?: string };
    throw new Error(`${command} ${args.join(' ')}: ${String(error).slice(0, 300)}\n${stdout}\n${stderr}`);
  }
}
const tool = (name: string, ...args: string[]): Promise<string> =>
  run(join(name === 'esbuild' ? root : project, 'node_modules', '.bin', name), args);

function file(name: string, content: string): void {
  mkdirSync(dirname(join(project, name)), { recursive: true });
  writeFileSync(join(project, name), content);
}

/** Script that writes 4 MB (four memtables), reopens the store, counts the keys and reads one back. */
const WORKLOAD_TS = `
  const path = mkdtempSync(join(tmpdir(), 'kvorum-project-'));
  const options = { path, config: { storage: { memtableSizeBytes: 1 << 20, durability: 'os' } } } as const;
  const store = await open(options);
  for (let i = 0; i < 4_000; i++) await store.put('key/' + i, 'v'.repeat(1_000));
  await store.close();
  const again = await open(options);
  const count = await again.count({ prefix: 'key/' });
  const value = await again.get('key/0');
  await again.close();
  rmSync(path, { recursive: true });`;
const WORKLOAD_JS = WORKLOAD_TS.replace(' as const', '');
const BUILT_INS = ['mkdtempSync, rmSync:node:fs', 'tmpdir:node:os', 'join:node:path'];
const IMPORTS = `import { open } from 'kvorum';\n${BUILT_INS.map((one) => one.replace(/^(.*?):(.*)$/, "import { $1 } from '$2';")).join('\n')}`;
const REQUIRES = IMPORTS.replace(/import (.*) from ('.*');/g, 'const $1 = require($2);');
const PRINT_RESULT = `console.log(count, value?.length);`;
const EXPECTED_OUTPUT = '4000 1000\n';

test.before(async () => {
  const directory = dirname(project);
  await run('npm', ['pack', '--silent', '--ignore-scripts', '--pack-destination', directory], root);
  const [packed] = readdirSync(directory).filter((name) => name.endsWith('.tgz'));
  file('package.json', JSON.stringify({ name: 'project', private: true }));
  const packages = ['typescript@5', '@types/node@20', 'webpack', 'webpack-cli', 'jest@29'];
  const flags = ['--no-audit', '--no-fund', '--ignore-scripts', '--prefer-offline'];
  await run('npm', ['install', ...flags, join(directory, packed!), ...packages]);
});

test('the npm package contains no test build and no source maps', async () => {
  const files = readdirSync(join(project, 'node_modules', 'kvorum'), { recursive: true }).map(String);
  assert.ok(files.includes('build/esm/index.js'));
  assert.equal(
    files.filter((name) => /\.wasm$|\.map$|(^|\/)test\/|\.tsbuildinfo/.test(name)),
    [],
  );
});

test('the installed package has the licences of what it bundles, its command and its simulator', async () => {
  const notices = readFileSync(join(project, 'node_modules/kvorum/build/THIRD_PARTY_NOTICES.txt'), 'utf8');
  assert.match(notices, /^ioredis .*\n\nThe MIT License/m);
  file('kvorum.yaml', 'storage:\n  durability: os\n');
  await tool('kvorum', 'config', 'check', 'kvorum.yaml');
  await tool('kvorum', '--data', 'data', 'put', 'a', 'x');
  assert.match(await tool('kvorum', 'check', 'data'), 'sound');
  file(
    'simulated.mjs',
    `import { World } from 'kvorum/sim';
    const world = new World({ seed: 7, nodes: 3 });
    await world.run(async () => {
      await world.start();
      console.log(await world.client('a').store.increment('count'));
    });
    world.close();`,
  );
  assert.is(await run(process.execPath, ['simulated.mjs']), '1\n');
});

test('the installed types need neither zod nor the NATS client, and check the settings', async () => {
  file(
    'exact.mts',
    `import { open } from 'kvorum';
    // @ts-expect-error
    await open({ memory: true, config: { storage: { durability: 'never' } } });`,
  );
  const flags = ['--strict', '--exactOptionalPropertyTypes', '--module', 'nodenext', '--target', 'esnext'];
  const files = await tool('tsc', ...flags, '--types', 'node', '--noEmit', '--listFiles', 'exact.mts');
  assert.not.match(files, /node_modules\/(@nats-io|zod)\//);
});

test('the installed package works with both import and require', async () => {
  file('module.mjs', `${IMPORTS}${WORKLOAD_JS}\n${PRINT_RESULT}`);
  file('script.cjs', `${REQUIRES}\n(async () => {${WORKLOAD_JS}\n${PRINT_RESULT} })();`);
  assert.is(await run(process.execPath, ['module.mjs']), EXPECTED_OUTPUT);
  assert.is(await run(process.execPath, ['script.cjs']), EXPECTED_OUTPUT);
});

test('the installed package type-checks with every TypeScript module resolution mode', async () => {
  const kinds = [
    ['node10', 'commonjs'],
    ['node16', 'node16'],
    ['bundler', 'esnext'],
  ] as const;
  const entries = `import { connect } from 'kvorum/client';\nimport { attachReader } from 'kvorum/readers';`;
  file(
    'typed.ts',
    `${entries}\n${IMPORTS}\nexport async function main(): Promise<void> {${WORKLOAD_TS}\n${PRINT_RESULT} }
    export const others = [connect, attachReader];\nif (process.argv[2] === 'run') void main();`,
  );
  for (const [moduleResolution, module] of kinds) {
    const options = {
      module,
      moduleResolution,
      target: 'es2022',
      strict: true,
      esModuleInterop: true,
      skipLibCheck: true,
      outDir: `out/${module}`,
    };
    file(`tsconfig.${module}.json`, JSON.stringify({ compilerOptions: options, files: ['typed.ts'] }));
    await tool('tsc', '-p', `tsconfig.${module}.json`);
  }
  // The project's package.json has no "type", so both outputs are CommonJS.
  for (const module of ['commonjs', 'node16'])
    assert.is(await run(process.execPath, [`out/${module}/typed.js`, 'run']), EXPECTED_OUTPUT, module);
});

test('the package runs without node_modules when bundled by esbuild or webpack', async () => {
  const getMany = `const many = await again.getMany(Array.from({ length: 500 }, (_, i) => 'key/' + i));
  if (many.includes(undefined)) throw new Error('not all of them');`;
  const withReaders = WORKLOAD_JS.replace(
    'await open(options);\n  const count',
    `await open({ ...options, readers: 1 });
  await again.readers[0].run('data:text/javascript,export default () => 1');
  ${getMany}\n  const count`,
  );
  file('bundled.mjs', `${IMPORTS}${withReaders}\n${PRINT_RESULT}`);
  file('bundled.cjs', `${REQUIRES}\n(async () => {${withReaders}\n${PRINT_RESULT} })();`);
  const flags = ['--bundle', '--platform=node', '--log-level=error'];
  await tool('esbuild', 'bundled.mjs', ...flags, '--format=esm', '--outfile=bundles/esbuild.mjs');
  await tool('esbuild', 'bundled.cjs', ...flags, '--minify', '--format=cjs', '--outfile=bundles/esbuild.cjs');
  file(
    'webpack.config.js',
    `module.exports = { target: 'node26', mode: 'production',
      entry: { webpack: './bundled.mjs', webpack_required: './bundled.cjs' },
      output: { filename: '[name].cjs', path: __dirname + '/bundles' } };`,
  );
  const said = await tool('webpack', '--no-color');
  assert.match(said, 'compiled successfully', said.slice(-2_000));
  const elsewhere = join(temporaryDirectory(), 'deployed');
  cpSync(join(project, 'bundles'), elsewhere, { recursive: true });
  rmSync(join(project, 'bundles'), { recursive: true });
  const installed = join(project, 'node_modules', 'kvorum');
  renameSync(installed, `${installed}-away`);
  try {
    for (const name of ['esbuild.mjs', 'esbuild.cjs', 'webpack.cjs', 'webpack_required.cjs'])
      assert.is(await run(process.execPath, [name], elsewhere), EXPECTED_OUTPUT, name);
  } finally {
    renameSync(`${installed}-away`, installed);
  }
});

test('loads pino only when a logger is created, and bundlers still resolve it', async () => {
  const isLoaded = `Object.keys(require.cache).some((path) => path.includes('/pino/'))`;
  const log = `pinoLogger('info', {}, { output: { write: (line) => console.log(JSON.parse(line).msg) } }).info('hi');`;
  const probe = `console.log(${isLoaded});\n${log}\nconsole.log(${isLoaded});`;
  const importing = `import { pinoLogger } from 'kvorum';`;
  const makeRequire = `const require = process.getBuiltinModule('module').createRequire(import.meta.url);`;
  file('lazy.mjs', `${importing}\n${makeRequire}\n${probe}`);
  file('lazy.cjs', `const { pinoLogger } = require('kvorum');\n${probe}`);
  for (const name of ['lazy.mjs', 'lazy.cjs'])
    assert.is(await run(process.execPath, [name]), 'false\nhi\ntrue\n', name);

  file('logs.mjs', `${importing}\n${log}`);
  const flags = ['logs.mjs', '--bundle', '--platform=node', '--log-level=error'];
  const inlined = join(temporaryDirectory(), 'logs.cjs');
  await tool('esbuild', ...flags, '--format=esm', '--external:pino', '--outfile=logs/external.mjs');
  await tool('esbuild', ...flags, '--format=cjs', `--outfile=${inlined}`);
  for (const name of ['logs/external.mjs', inlined])
    assert.is(await run(process.execPath, [name]), 'hi\n', name);
});

test("bundles contain none of zod's locale files", () => {
  const build = join(project, 'node_modules', 'kvorum', 'build');
  const bundles = readdirSync(build, { recursive: true })
    .map(String)
    .filter((name) => /^(esm|commonjs)\/.*\.[cm]?js$/.test(name));
  const holding = (text: string) =>
    bundles.filter((name) => readFileSync(join(build, name), 'utf8').includes(text));
  assert.not.equal(holding('Invalid input: expected'), []);
  assert.equal(holding('Ongeldige invoer'), []);
});

test('the installed kvorum command prints help for both client and server commands', async () => {
  assert.match(await tool('kvorum', 'get', '--help'), 'Usage: kvorum get');
  assert.match(await tool('kvorum', '--help'), 'serve');
});

test('the installed package works under Jest with the default configuration', async () => {
  file(
    'store.test.js',
    `${REQUIRES}\ntest('it keeps what it is given', async () => {${WORKLOAD_JS}
      expect([count, value.length]).toEqual([4000, 1000]); });`,
  );
  await tool('jest', '--testPathIgnorePatterns', 'out', '--', 'store.test.js');
});

test('a client-only bundle is small and contains no storage engine', async () => {
  file('client.mjs', `import { connect } from 'kvorum/client';\nconsole.log(typeof connect);`);
  const flags = ['--bundle', '--platform=node', '--format=esm', '--minify', '--outfile=small/client.mjs'];
  await tool('esbuild', 'client.mjs', ...flags, '--metafile=small/meta.json');
  assert.is(await run(process.execPath, ['small/client.mjs']), 'function\n');
  const { inputs } = JSON.parse(await run('cat', ['small/meta.json']));
  const packages = Object.keys(inputs).filter((name) => /node_modules\/(?!kvorum\/)/.test(name));
  assert.equal(packages, []);
});

test.run();
