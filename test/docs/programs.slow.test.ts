/**
 * Runs every program in the documentation in its own process. A test node and its NATS server stand in for
 * the addresses in the pages.
 */
// needs: nats-server
import { execFile } from 'node:child_process';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { transform } from 'esbuild';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../binaries.ts';
import { killAll, type ServedNode, serve, temporaryDirectory } from '../end_to_end/processes.ts';
import { freePorts } from '../free_ports.ts';
import { NatsServer } from '../nats/nats_server.ts';
import { test } from '../suite.ts';
import { type Block, blocksOf, PAGES, ROOT } from './blocks.ts';

const LIMIT_MS = 30_000;
/** The other packages that the pages import. */
const LIBRARIES = [
  '@fastify',
  'express',
  'express-rate-limit',
  'express-session',
  'fastify',
  'keyv',
  'unstorage',
];
/** How many of a page's first programs run here, if other tests cover the rest. */
const PROGRAM_COUNTS: Readonly<Record<string, number>> = {
  // docs/readme.slow.test.ts
  'README.md': 0,
  // sim/your_app
  'docs/guide/testing_your_app.md': 1,
};

const directory = temporaryDirectory();
const binaries = requireBinaries(['nats-server']);
let node: ServedNode;
let nats: NatsServer | undefined;

test.before(async () => {
  const [clientPort, peerPort] = await freePorts(2);
  nats = binaries && (await NatsServer.start(binaries['nats-server']));
  const args = nats === undefined ? [] : ['--nats', nats.address];
  node = await serve({ data: `${directory}/node`, clientPort: clientPort!, peerPort: peerPort!, args });
  mkdirSync(join(directory, 'node_modules'));
  symlinkSync(ROOT, join(directory, 'node_modules', 'kvorum'));
  for (const name of LIBRARIES)
    symlinkSync(join(ROOT, 'node_modules', name), join(directory, 'node_modules', name));
});

/** Returns the imports and declarations that a snippet assumes from earlier in its page. */
function prelude(text: string): string {
  const lines: string[] = [];
  const imported = /import \{ (.*?) \} from 'kvorum(?:\/client)?'/.exec(text)?.[1]?.split(', ') ?? [];
  const others = ['connect', 'KvError', 'open'].filter(
    (one) => !imported.includes(one) && !text.includes(`const ${one} =`),
  );
  lines.push(`import { ${others.join(', ')} } from 'kvorum';`);
  if (!/const store\b/.test(text))
    lines.push("const store = await connect({ endpoints: ['127.0.0.1:7400'] });");
  if (text.includes('await work(')) lines.push('const work = async () => undefined;');
  // An observer would run forever.
  if (text.includes('.observe()')) lines.push('setTimeout(() => process.exit(), 1_500);');
  return lines.join('\n');
}

async function run({ page, line, text }: Block): Promise<void> {
  const { code } = await transform(`${prelude(text)}\n${text}\nawait store.close();`, {
    loader: 'ts',
    target: 'node20',
    format: 'esm',
  });
  const file = join(directory, `program-${line}.mjs`);
  // A watch that waits for the reader's input ends after a second.
  const shortened = code.replace(/AbortSignal\.timeout\(\w+\)/g, 'AbortSignal.timeout(1_000)');
  const addressed = shortened.replaceAll('127.0.0.1:7400', node.endpoint);
  writeFileSync(file, addressed.replaceAll('127.0.0.1:4222', nats?.address ?? ''));
  const options = { cwd: directory, timeout: LIMIT_MS };
  const { stderr } = await promisify(execFile)(process.execPath, [file], options);
  assert.is(stderr, '', `${page}:${line}`);
}

for (const page of PAGES) {
  const blocks = blocksOf(page)
    .filter(({ language }) => language === 'ts' || language === 'js')
    .slice(0, PROGRAM_COUNTS[page]);
  if (blocks.length === 0 || (page === 'docs/operations/nats.md' && binaries === undefined)) continue;
  test(`runs the programs of ${page}`, async () => {
    for (const { text } of blocks) {
      // A block that starts with a file name is a module that another program runs.
      const name = /^\/\/ (\S+\.js)\b/.exec(text)?.[1];
      if (name !== undefined) writeFileSync(join(directory, name), text);
    }
    writeFileSync(join(directory, 'package.json'), '{ "type": "module" }');
    for (const block of blocks) if (!/^\/\/ \S+\.js\b/.test(block.text)) await run(block);
  });
}

test.after(async () => {
  await node.command.stop();
  await nats?.stop();
  await killAll();
});

test.run();
