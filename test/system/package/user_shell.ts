/** A user's terminal in which every compiler fails, and the README's install line and program for it. */
import { execFile } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { delimiter, dirname, join } from 'node:path';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { temporaryDirectory } from '../../support/processes.ts';
import { blocksOf } from '../docs/blocks.ts';

const COMPILERS = ['make', 'cmake', 'cc', 'c++', 'gcc', 'g++', 'clang', 'clang++'];
/** npm's settings stay, because they say how to reach the registry. */
const SET_FOR_OUR_SCRIPTS =
  /^npm_(?!config_)|^npm_config_(loglevel|(ignore|allow)_scripts|local_prefix)$|^NODE_V8_COVERAGE$|^KVORUM_/;

const readme = blocksOf('README.md').map(({ text }) => text);
export const INSTALL_BLOCK = readme.find((text) => /^npm install /m.test(text))!.trim();
export const INSTALL_LINE = INSTALL_BLOCK.split('\n').at(-1)!;

/** Returns the README's line with another source in place of its last word. */
export const installLineFor = (source: string): string => INSTALL_LINE.replace(/\S+$/, source);

/** Returns what the README's program prints on its nth run. The count shows that the data was kept. */
export const readmeOutput = (run: number): string => `{ name: 'Ada' } ${run}\nuser/1 Ada\n`;

export class UserShell {
  readonly env: NodeJS.ProcessEnv;
  readonly #compilerLog: string;

  constructor() {
    const folder = temporaryDirectory();
    // npm hides the failure of an optional package, so a compiler also leaves a trace.
    this.#compilerLog = join(folder, 'started');
    const script = `#!/bin/sh\necho "$0 was started in $PWD" | tee -a '${this.#compilerLog}' >&2\nexit 1\n`;
    for (const name of COMPILERS) writeFileSync(join(folder, name), script, { mode: 0o755 });
    const path = process.env['PATH']!.split(delimiter).filter((one) => !one.includes('node_modules'));
    this.env = {
      ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !SET_FOR_OUR_SCRIPTS.test(name))),
      PATH: [folder, dirname(process.execPath), ...path].join(delimiter),
    };
  }

  /** Resolves to the script's standard output. Fails if a compiler has been started. */
  async run(script: string, cwd: string): Promise<string> {
    const { stdout } = await promisify(execFile)('bash', ['-ec', script], { cwd, env: this.env });
    if (existsSync(this.#compilerLog)) throw new Error(readFileSync(this.#compilerLog, 'utf8'));
    return stdout;
  }

  /** Runs the README's program before and after the project's next `npm install`. */
  async checkReadmeProgram(project: string): Promise<void> {
    writeFileSync(join(project, 'app.mjs'), readme.find((text) => text.startsWith('// app.mjs'))!);
    assert.is(await this.run('node app.mjs', project), readmeOutput(1));
    await this.run('npm install', project);
    assert.is(await this.run('node app.mjs', project), readmeOutput(2));
  }
}
