/**
 * Creates builds that each contain one planted bug. Only the mutated file and its transitive importers are
 * copied; they import the rest from the original build. One process can therefore run many mutants and
 * compile most of the code only once.
 *
 * Invariants:
 * - The original build is never modified.
 * - Copies live under build/mutants/, where they resolve the project's packages and are not published.
 */
import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { transform } from 'esbuild';
import type { PlantedBug } from './planted.ts';
import { mutatedSource } from './source_edit.ts';

const RELATIVE_IMPORT = /(\bfrom\s*|\bimport\s*\(?\s*)(['"])(\.{1,2}\/[^'"]+)\2/g;

const moduleOf = (path: string): string => path.replace(/\.ts$/, '.js');

/** Compiles the bug's file. Its imports still end in `.ts`. */
export async function mutatedModule(bug: PlantedBug): Promise<{ file: string; text: string }> {
  const { path, code } = mutatedSource(bug);
  const tsconfigRaw = await readFile(new URL('../../../../tsconfig.json', import.meta.url), 'utf8');
  const sourcefile = `${path} with ${bug.name}`;
  const compiled = await transform(code, { loader: 'ts', target: 'node26', tsconfigRaw, sourcefile });
  return { file: moduleOf(path), text: compiled.code };
}

/** The modules of a build and their import graph. Paths are relative to `build`. */
export class ModuleGraph {
  readonly build: string;
  readonly #texts: ReadonlyMap<string, string>;
  readonly #importers = new Map<string, string[]>();

  private constructor(build: string, texts: ReadonlyMap<string, string>) {
    this.build = build;
    this.#texts = texts;
    for (const [file, text] of texts) {
      for (const [, , , path] of text.matchAll(RELATIVE_IMPORT)) {
        const target = join(dirname(file), path!);
        const importers = this.#importers.get(target);
        if (importers === undefined) this.#importers.set(target, [file]);
        else importers.push(file);
      }
    }
  }

  static async read(build: string): Promise<ModuleGraph> {
    const texts = new Map<string, string>();
    for (const folder of [
      'src',
      'transports',
      'test/sim/harness',
      'test/system/operator',
      'test/system/months',
    ]) {
      for (const name of await readdir(join(build, folder), { recursive: true })) {
        const file = join(folder, name);
        if (file.endsWith('.js')) texts.set(file, await readFile(join(build, file), 'utf8'));
      }
    }
    return new ModuleGraph(build, texts);
  }

  /** Creates the mutated copy and returns its directory, which has the same layout as `build`. */
  async plant(bug: PlantedBug): Promise<string> {
    const changed = await mutatedModule(bug);
    const copy = join(this.build, 'mutants', bug.name);
    await rm(copy, { recursive: true, force: true });
    const copied = this.#dependentsOf(changed.file);
    for (const file of copied) {
      const target = join(copy, file);
      await mkdir(dirname(target), { recursive: true });
      const text = file === changed.file ? changed.text : this.#texts.get(file)!;
      await writeFile(target, this.#rewriteImports(text, file, copied));
    }
    return copy;
  }

  #dependentsOf(file: string): ReadonlySet<string> {
    const found = new Set([file]);
    for (const one of found) for (const importer of this.#importers.get(one) ?? []) found.add(importer);
    return found;
  }

  /** Redirects imports of modules that were not copied to the original build. */
  #rewriteImports(text: string, file: string, copied: ReadonlySet<string>): string {
    return text.replace(RELATIVE_IMPORT, (_, before: string, _quote: string, path: string) => {
      const target = join(dirname(file), moduleOf(path));
      const url = copied.has(target) ? moduleOf(path) : pathToFileURL(join(this.build, target)).href;
      return `${before}${JSON.stringify(url)}`;
    });
  }
}

export function removeMutant(copy: string): Promise<void> {
  return rm(copy, { recursive: true, force: true });
}
