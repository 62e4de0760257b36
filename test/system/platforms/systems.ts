/**
 * Runs the built package on emulated systems: Node.js for Windows under Wine, and Node.js for 64-bit ARM
 * under QEMU. The scenarios are in scenarios.ts.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, cpSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { freePorts } from '../../support/free_ports.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { readmeOutput } from '../package/user_shell.ts';

const ROOT = fileURLToPath(new URL('../../../../', import.meta.url));
export const SCENARIOS = fileURLToPath(new URL('./scenarios.js', import.meta.url));
const TIMEOUT_MS = 300_000;

/** Node.js 26 does not start under Wine, and the one that does lacks these methods. */
const MISSING_METHODS = `--import=data:text/javascript,${encodeURIComponent(`
  for (const { prototype } of [Map, WeakMap]) {
    const define = (name, value) => Object.defineProperty(prototype, name, { value });
    define('getOrInsertComputed', function (key, compute) {
      if (!this.has(key)) this.set(key, compute(key));
      return this.get(key);
    });
    define('getOrInsert', function (key, value) { return this.getOrInsertComputed(key, () => value); });
  }`)}`;

export interface System {
  readonly name: string;
  readonly node: readonly string[];
  readonly env: Record<string, string>;
}

/** Sets up a Windows of its own for the tests of this file. */
export function windowsOf(found: Record<'wine' | 'node-windows', string>): System {
  const env = { WINEPREFIX: temporaryDirectory(), WINEDEBUG: '-all', NODE_OPTIONS: MISSING_METHODS };
  const wine = (...args: string[]) =>
    spawnSync(found.wine, args, { env: { ...process.env, ...env }, stdio: 'ignore', timeout: TIMEOUT_MS });
  test.before(() => assert.is(wine('winecfg', '-v', 'win10').status, 0));
  test.after(() => void wine('wineboot', '--kill', '--shutdown'));
  return { name: 'Windows', node: [found.wine, found['node-windows']], env };
}

export function armOf(found: Record<'qemu-aarch64' | 'libraries-arm64' | 'node-arm64', string>): System {
  // QEMU's default processor has pointer authentication, which is slow to emulate.
  const emulator = [found['qemu-aarch64'], '-cpu', 'neoverse-n1', '-L', join(found['libraries-arm64'], '..')];
  const env = { SCENARIO_EMULATOR: JSON.stringify(emulator) };
  return { name: 'ARM', node: [...emulator, found['node-arm64']], env };
}

/** Returns the output, which goes through a file, because Wine gives Node.js no usable Unix pipe. */
export async function run({ node, env }: System, args: readonly string[], cwd = temporaryDirectory()) {
  const file = join(temporaryDirectory(), 'output');
  const fd = openSync(file, 'a');
  const child = spawn(node[0]!, [...node.slice(1), ...args], {
    cwd,
    // Loading certificates or measuring coverage would take an emulator many seconds.
    env: { ...process.env, ...env, NODE_V8_COVERAGE: '', NODE_EXTRA_CA_CERTS: '' },
    timeout: TIMEOUT_MS,
    killSignal: 'SIGKILL',
    stdio: ['ignore', fd, fd],
  });
  closeSync(fd);
  const [status] = await once(child, 'exit');
  const output = readFileSync(file, 'utf8');
  assert.is(status, 0, output.slice(-3_000));
  return output;
}

export function testScenarios(system: System): void {
  const scenario = (title: string, name: string, ports = 0) =>
    test(`${title} on ${system.name}`, async () => {
      await run(system, [SCENARIOS, name, ...(ports > 0 ? await freePorts(ports) : []).map(String)]);
    });

  test(`the README's program runs on ${system.name}`, async () => {
    const project = temporaryDirectory();
    for (const path of ['package.json', 'build/esm'])
      cpSync(join(ROOT, path), join(project, 'node_modules', 'kvorum', path), { recursive: true });
    const [, program] = /```js\n(.*?)```/s.exec(readFileSync(join(ROOT, 'README.md'), 'utf8'))!;
    writeFileSync(join(project, 'app.mjs'), program!);
    assert.is(await run(system, ['app.mjs'], project), readmeOutput(1));
  });
  scenario('a store is locked while it is open, and opens after a kill', 'kill');
  scenario('two processes and the command share a directory, and the guest takes over', 'share');
  scenario('reader threads read while the store writes and flushes', 'readers');
  scenario('three nodes lose no write when their leader is killed', 'cluster', 6);
  scenario('a continuous backup is restored', 'backup');
}
