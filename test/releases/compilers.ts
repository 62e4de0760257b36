/** Type-checks an application's files against the built declarations, with each supported compiler. */
import { spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { ROOT } from '../system/docs/blocks.ts';
import { LIBRARIES } from '../system/docs/page_programs.ts';

/** The packages of the oldest supported compiler and of ours. */
export const COMPILERS = ['typescript-5.9', 'typescript'];

/** The previous release's manual passes an option that Keyv 6 has removed. */
const ALIASES: Readonly<Record<string, string>> = { keyv: 'keyv-5' };

export interface CompileError {
  /** Empty for an error of the whole project. */
  readonly file: string;
  readonly line: number;
  readonly message: string;
}

/** @param files the text of each file, by its path */
export function compile(
  compiler: string,
  files: Readonly<Record<string, string>>,
  options: object = {},
): CompileError[] {
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-types-'));
  try {
    // A copy, because through a link the compiler could name types that the package does not export.
    for (const path of ['package.json', 'build/types'])
      cpSync(join(ROOT, path), join(directory, 'node_modules/kvorum', path), { recursive: true });
    for (const name of [...LIBRARIES, '@types', 'abstract-level', 'pino', 'valibot'])
      symlinkSync(join(ROOT, 'node_modules', ALIASES[name] ?? name), join(directory, 'node_modules', name));
    const compilerOptions = {
      ...{ strict: true, noEmit: true, skipLibCheck: true, module: 'nodenext', target: 'esnext' },
      ...{ types: ['node'], ...options },
    };
    const project = {
      ...files,
      'package.json': '{ "type": "module" }',
      'tsconfig.json': JSON.stringify({ compilerOptions, files: Object.keys(files) }),
    };
    for (const [path, text] of Object.entries(project)) {
      mkdirSync(dirname(join(directory, path)), { recursive: true });
      writeFileSync(join(directory, path), text);
    }
    const args = [join(ROOT, 'node_modules', compiler, 'bin/tsc'), '--pretty', 'false'];
    const { status, stdout, stderr } = spawnSync(process.execPath, args, {
      cwd: directory,
      encoding: 'utf8',
    });
    const errors = [...stdout.matchAll(/^(?:(\S+)\((\d+),\d+\): )?error (.*)/gm)];
    if (status !== 0 && errors.length === 0) throw new Error(`${compiler} failed: ${stdout}${stderr}`);
    return errors.map(([, file = '', line = 0, message = '']) => ({ file, line: Number(line), message }));
  } finally {
    rmSync(directory, { recursive: true });
  }
}
