/** Builds a standalone Next.js application twice, with the manual's recipe as its store. */
// needs: next
import { cpSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { freePorts } from '../../support/free_ports.ts';
import { killAll, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { blocksOf, textOf } from '../docs/blocks.ts';
import { ROOT, UserProject } from './user_project.ts';

const tools = requireBinaries(['next']);
const RECIPE = blocksOf('docs/getting_started.md').find(({ text }) => text.includes('globalThis.kv'))!.text;
const ROUTE = `import { store } from '../../store.js';
  export const POST = async () => Response.json(await store.increment('visits'));`;

/** Copies all packages into the project, because Turbopack follows no link that leaves it. */
function nextProject(): UserProject {
  const project = new UserProject();
  const modules = join(project.path, 'node_modules');
  rmSync(join(modules, 'kvorum', 'node_modules'));
  const locked: Record<string, { dev?: boolean }> = JSON.parse(textOf('package-lock.json')).packages;
  for (const [path, { dev }] of Object.entries(locked))
    if (path !== '' && !dev) cpSync(join(ROOT, path), join(modules, 'kvorum', path), { recursive: true });
  cpSync(dirname(dirname(tools!.next)), modules, { recursive: true, verbatimSymlinks: true });
  // Without this option, a build may ask the registry for security advisories.
  const offline = 'experimental: { agentUpgrade: false }';
  project.write('next.config.mjs', `export default { output: 'standalone', ${offline} };`);
  project.write('store.js', RECIPE);
  project.write('app/visits/route.js', ROUTE);
  return project;
}

test("keeps the data of the manual's recipe when a standalone application is built again", async () => {
  const project = nextProject();
  const env = { NEXT_TELEMETRY_DISABLED: '1', HOME: temporaryDirectory(), STORE_PATH: undefined };
  let errors = '';

  async function build(): Promise<void> {
    const { status, stdout, stderr } = await project.start('node_modules/.bin/next', ['build'], env).ended;
    assert.is(status, 0, stdout + stderr);
    errors += stderr;
  }

  /** Starts the server, writes once and stops it. Resolves to the number of visits. */
  async function visit(more: NodeJS.ProcessEnv = {}): Promise<string> {
    const [port] = await freePorts(1);
    const address = { HOSTNAME: '127.0.0.1', PORT: String(port) };
    const server = project.start('.next/standalone/server.js', [], { ...env, ...address, ...more });
    try {
      await server.line(/Ready/);
      const response = await fetch(`http://127.0.0.1:${port}/visits`, { method: 'POST' });
      assert.is(response.status, 200, server.stderr);
      return await response.text();
    } finally {
      errors += (await server.stop()).stderr;
    }
  }

  const volume = { STORE_PATH: temporaryDirectory() };
  await build();
  const before = [await visit(), await visit(), await visit(volume)];
  await build();
  assert.equal([...before, await visit(), await visit(volume)], ['1', '2', '1', '3', '2']);
  assert.not.match(errors, /kvorum|warning/i, errors);
});

test.after(killAll);

if (tools !== undefined) test.run();
