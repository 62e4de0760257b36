/** Type-checks the folders that tsconfig.json includes, and compiles each FOLDER to build/FOLDER. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { filesBelow, type Step } from './step.ts';

/** The compiler's record of what it has emitted. */
const BUILD_INFO = 'build/typescript.tsbuildinfo';

const folders = (): string[] => JSON.parse(readFileSync('tsconfig.json', 'utf8')).include;

/** Editors' lock files begin with a dot. The compiler ignores such names too. */
const sources = (): string[] =>
  folders()
    .flatMap(filesBelow)
    .filter((path) => path.endsWith('.ts') && !path.includes('/.'));

const isDeclaration = (source: string): boolean => source.endsWith('.d.ts');

/** A declaration file stands for a module that another step generates. */
function outputsOf(source: string): string[] {
  const endings = isDeclaration(source) ? ['.js'] : ['.js', '.js.map', '.d.ts'];
  return endings.map((ending) => `build/${source.replace(/(\.d)?\.ts$/, ending)}`);
}

const emitted = (): string[] =>
  sources().flatMap((source) => (isDeclaration(source) ? [] : outputsOf(source)));

export const typescript: Step = {
  name: 'typescript',
  inputs: () => ['scripts/typescript.ts', 'tsconfig.json', 'package.json', 'package-lock.json', ...sources()],
  // A compiler that was run by hand changes its record, so the emitted files need no hash of their own.
  outputs: () => [BUILD_INFO, ...emitted().filter((path) => !existsSync(path))],
  async run() {
    await compile();
    // The compiler trusts its record, and does not emit a deleted file again.
    if (!emitted().every(existsSync)) {
      rmSync(BUILD_INFO);
      await compile();
    }
    return [];
  },
};

export async function compile(project = 'tsconfig.json'): Promise<void> {
  const args = ['node_modules/typescript/bin/tsc', '-p', project];
  const [code, signal] = await once(spawn(process.execPath, args, { stdio: 'inherit' }), 'close');
  if (code !== 0) throw new Error(`tsc failed: ${signal ?? `exit code ${code}`}`);
}

/** Deletes the outputs of removed and moved sources, which the compiler leaves and npm would pack. */
export function removeStaleOutputs(): void {
  const current = new Set(sources().flatMap(outputsOf));
  const clean = (folder: string): void => {
    for (const entry of readdirSync(folder, { withFileTypes: true })) {
      const path = `${folder}/${entry.name}`;
      if (entry.isDirectory()) clean(path);
      else if (!current.has(path)) rmSync(path);
    }
    if (readdirSync(folder).length === 0) rmSync(folder, { recursive: true });
  };
  for (const folder of folders()) if (existsSync(`build/${folder}`)) clean(`build/${folder}`);
}
