/**
 * Turns each FOLDER/NAME.ts into the module build/FOLDER/NAME.js by stripping its types.
 *
 * build/modules.json records each source's size and change time, so that only edited files are read.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { build } from 'esbuild';
import { filesBelow, hashOf, readRecord, writeRecord } from './step.ts';

export const PRODUCT_FOLDERS: readonly string[] = ['src', 'transports'];
const RECORD = 'build/modules.json';
const SETTINGS = ['scripts/modules.ts', 'tsconfig.json', 'node_modules/esbuild/package.json'];
/**
 * A relative import as esbuild prints it, up to its extension. Programs inside the tests' strings do not
 * match, because they use single quotes.
 */
const RELATIVE_IMPORT = /((?:^import |^(?:import|export|\}).* from |\bimport\(\s*)"\.[^"]*)\.ts"/gm;

export const sourceFolders = (): string[] => JSON.parse(readFileSync('tsconfig.json', 'utf8')).include;

/** Editors' lock files begin with a dot. The type checker ignores such names too. */
export const sourcesIn = (folders: readonly string[]): string[] =>
  folders.flatMap(filesBelow).filter((path) => path.endsWith('.ts') && !path.includes('/.'));

/** A declaration file stands for a module that another step generates. */
const isDeclaration = (source: string): boolean => source.endsWith('.d.ts');

const moduleOf = (source: string): string => `build/${source.replace(/(\.d)?\.ts$/, '.js')}`;

/** Resolves to the sources that had changed. */
export async function stripTypes(folders: readonly string[]): Promise<string[]> {
  const settings = hashOf(SETTINGS).slice(0, 12);
  const stamps = readRecord<Record<string, string>>(RECORD) ?? {};
  const changed: string[] = [];
  for (const source of sourcesIn(folders).filter((path) => !isDeclaration(path))) {
    const { size, ctimeMs } = statSync(source);
    const stamp = `${settings} ${size} ${ctimeMs}`;
    if (stamps[source] !== stamp || !existsSync(moduleOf(source))) changed.push(source);
    stamps[source] = stamp;
  }
  if (changed.length === 0) return changed;
  const { outputFiles } = await build({
    entryPoints: changed,
    outbase: '.',
    outdir: 'build',
    absWorkingDir: process.cwd(),
    target: 'node26',
    sourcemap: true,
    sourcesContent: false,
    legalComments: 'inline',
    logLevel: 'silent',
    write: false,
  });
  for (const { path, text } of outputFiles) {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, path.endsWith('.js') ? text.replace(RELATIVE_IMPORT, '$1.js"') : text);
  }
  writeRecord(RECORD, stamps);
  return changed;
}

/** Deletes the outputs of removed and moved sources, so that nothing can import them. */
export function removeStaleOutputs(): void {
  const current = new Set(sourcesIn(sourceFolders()).map(moduleOf));
  const clean = (folder: string): void => {
    for (const entry of readdirSync(folder, { withFileTypes: true })) {
      const path = `${folder}/${entry.name}`;
      if (entry.isDirectory()) clean(path);
      else if (!current.has(path.replace(/\.(js\.map|d\.ts)$/, '.js'))) rmSync(path);
    }
    if (readdirSync(folder).length === 0) rmSync(folder, { recursive: true });
  };
  for (const folder of sourceFolders()) if (existsSync(`build/${folder}`)) clean(`build/${folder}`);
}
