/**
 * Creates builds that each contain one planted bug. Only the mutated file and its transitive importers are
 * copied; they import the rest from the original build. One process can therefore run many mutants and
 * compile most of the code only once.
 *
 * Invariants:
 * - The original build is never modified.
 * - An edit that does not match exactly once is an error, so the bug table cannot go stale.
 * - Copies live under build/mutants/, where they resolve the project's packages and are not published.
 */
import { existsSync } from 'node:fs';
import { mkdir, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises';
import { dirname, join, relative } from 'node:path';
import type { PlantedBug } from './planted.ts';

const RELATIVE_IMPORT = /(\bfrom\s*|\bimport\s*\(?\s*)(['"])(\.{1,2}\/[^'"]+)\2/g;

/**
 * Returns the text of the bug's file with its edits applied.
 * @throws Error naming the bug, if its source file is gone or an edit does not match exactly once
 */
export async function mutatedSource(build: string, bug: PlantedBug): Promise<string> {
  // The compiler keeps the output of a source that was moved or merged. An edit would still match there.
  const source = bug.file.replace(/\.js$/, '.ts');
  if (!existsSync(join(build, '..', source))) throw new Error(`${bug.name}: ${source} does not exist`);
  let text = await readFile(join(build, bug.file), 'utf8');
  if (bug.edits.length === 0) throw new Error(`${bug.name}: no edits`);
  for (const { find, replace } of bug.edits) {
    const parts = text.split(find);
    if (parts.length !== 2)
      throw new Error(`${bug.name}: found ${parts.length - 1} times in ${bug.file}, wanted once:\n${find}`);
    text = parts.join(replace);
  }
  return text;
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
    for (const folder of ['src', 'transports', 'test/operator']) {
      for (const name of await readdir(join(build, folder), { recursive: true })) {
        const file = join(folder, name);
        if (file.endsWith('.js')) texts.set(file, await readFile(join(build, file), 'utf8'));
      }
    }
    return new ModuleGraph(build, texts);
  }

  /** Creates the mutated copy and returns its directory, which has the same layout as `build`. */
  async plant(bug: PlantedBug): Promise<string> {
    const changed = await mutatedSource(this.build, bug);
    const copy = join(this.build, 'mutants', bug.name);
    await rm(copy, { recursive: true, force: true });
    const copied = this.#dependentsOf(bug.file);
    for (const file of copied) {
      const target = join(copy, file);
      await mkdir(dirname(target), { recursive: true });
      const text = file === bug.file ? changed : this.#texts.get(file)!;
      await writeFile(target, this.#rewriteImports(text, file, copy, copied));
    }
    await symlink(join('..', '..', 'wasm'), join(copy, 'wasm'));
    return copy;
  }

  #dependentsOf(file: string): ReadonlySet<string> {
    const found = new Set([file]);
    for (const one of found) for (const importer of this.#importers.get(one) ?? []) found.add(importer);
    return found;
  }

  /** Redirects imports of modules that were not copied to the original build. */
  #rewriteImports(text: string, file: string, copy: string, copied: ReadonlySet<string>): string {
    return text.replace(RELATIVE_IMPORT, (whole, before: string, quote: string, path: string) => {
      const target = join(dirname(file), path);
      if (copied.has(target)) return whole;
      return `${before}${quote}${relative(dirname(join(copy, file)), join(this.build, target))}${quote}`;
    });
  }
}

export function removeMutant(copy: string): Promise<void> {
  return rm(copy, { recursive: true, force: true });
}
