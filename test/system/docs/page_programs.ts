/**
 * Runs the programs of a documentation page, each in its own process. A test node and its NATS server stand
 * in for the addresses in the pages.
 */
import { execFile } from 'node:child_process';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { transform } from 'esbuild';
import * as assert from 'uvu/assert';
import { freePorts } from '../../support/free_ports.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { type ServedNode, serve, temporaryDirectory } from '../../support/processes.ts';
import { type Block, ROOT } from './blocks.ts';

const LIMIT_MS = 30_000;
/** The other packages that the pages import. */
export const LIBRARIES = [
  '@nats-io',
  '@fastify',
  'express',
  'express-rate-limit',
  'express-session',
  'fastify',
  'keyv',
  'unstorage',
  'zod',
];

export const isProgram = ({ language }: Block): boolean => language === 'ts' || language === 'js';

/** A block that starts with a file name is a module that another program runs. */
export const moduleNameOf = ({ text }: Block): string | undefined => /^\/\/ (\S+\.js)\b/.exec(text)?.[1];

/** Returns the imports and declarations that a snippet assumes from earlier in its page. */
export function prelude(text: string): string {
  const lines: string[] = [];
  const imported = /import \{ (.*?) \} from 'kvorum(?:\/client)?'/.exec(text)?.[1]?.split(', ') ?? [];
  const others = ['connect', 'KvError', 'open'].filter(
    (one) => !imported.includes(one) && !text.includes(`const ${one} =`),
  );
  // Node's sockets and the NATS client have a `connect` too.
  const connect = /import \{ connect\b.* from '(?!kvorum)/.test(text) ? 'connectStore' : 'connect';
  const names = others.map((one) => (one === 'connect' ? `connect as ${connect}` : one));
  lines.push(`import { ${names.join(', ')} } from 'kvorum';`);
  if (!/const store\b/.test(text))
    lines.push(`const store = await ${connect}({ endpoints: ['127.0.0.1:7400'] });`);
  if (text.includes('await work(')) lines.push('const work = async (..._: unknown[]) => undefined;');
  // An observer would run forever.
  if (text.includes('.observe()')) lines.push('setTimeout(() => process.exit(), 1_500);');
  return lines.join('\n');
}

export class PagePrograms {
  readonly #directory: string;
  readonly #node: ServedNode;
  readonly #nats: NatsServer | undefined;

  private constructor(directory: string, node: ServedNode, nats: NatsServer | undefined) {
    this.#directory = directory;
    this.#node = node;
    this.#nats = nats;
  }

  /** @param natsBinary the path of nats-server, if the machine has it */
  static async start(natsBinary: string | undefined): Promise<PagePrograms> {
    const directory = temporaryDirectory();
    const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
    const nats = natsBinary === undefined ? undefined : await NatsServer.start(natsBinary);
    const args = nats === undefined ? [] : ['--nats', nats.address];
    const node = await serve({ data: `${directory}/node`, clientPort, peerPort, args });
    mkdirSync(join(directory, 'node_modules'));
    symlinkSync(ROOT, join(directory, 'node_modules', 'kvorum'));
    for (const name of LIBRARIES)
      symlinkSync(join(ROOT, 'node_modules', name), join(directory, 'node_modules', name));
    writeFileSync(join(directory, 'package.json'), '{ "type": "module" }');
    return new PagePrograms(directory, node, nats);
  }

  /** Runs a page's programs in order. Each must exit with 0 and write nothing to standard error. */
  async run(blocks: readonly Block[]): Promise<void> {
    for (const block of blocks) {
      const name = moduleNameOf(block);
      if (name !== undefined) writeFileSync(join(this.#directory, name), block.text);
    }
    for (const block of blocks) if (moduleNameOf(block) === undefined) await this.#runProgram(block);
  }

  async stop(): Promise<void> {
    await this.#node.command.stop();
    await this.#nats?.stop();
  }

  async #runProgram({ page, line, text }: Block): Promise<void> {
    const { code } = await transform(`${prelude(text)}\n${text}\nawait store.close();`, {
      loader: 'ts',
      target: 'node26',
      format: 'esm',
    });
    const file = join(this.#directory, `program-${line}.mjs`);
    // A watch that waits for the reader's input ends after a second.
    const shortened = code.replace(/AbortSignal\.timeout\(\w+\)/g, 'AbortSignal.timeout(1_000)');
    const addressed = shortened.replaceAll('127.0.0.1:7400', this.#node.endpoint);
    writeFileSync(file, addressed.replaceAll('127.0.0.1:4222', this.#nats?.address ?? ''));
    // Both slow down every start, and the bundles are not measured.
    const env = { ...process.env, NODE_V8_COVERAGE: undefined, NODE_EXTRA_CA_CERTS: undefined };
    // A program may keep its store in the home directory.
    const home = { HOME: this.#directory, USERPROFILE: this.#directory };
    const options = { cwd: this.#directory, env: { ...env, ...home }, timeout: LIMIT_MS };
    const { stderr } = await promisify(execFile)(process.execPath, [file], options);
    assert.is(stderr, '', `${page}:${line}`);
  }
}
