/**
 * Checks the imports of the sources, type imports included: their order, packages, cycles, and unused
 * files and folders. Each check returns its violations as text.
 */

import { isBuiltin } from 'node:module';
import { FOLDERS, isAmong, isProduct, NODE_ORDER, packageOf, packageProblem } from './modules.ts';
import { resolveImport, type SourceFile } from './source_file.ts';

/** Returns forbidden imports of packages and Node modules, and relative imports of missing files. */
export function importProblems(files: readonly SourceFile[]): string[] {
  const known = new Set(files.map((file) => file.path));
  return files.flatMap(({ path, imports }) =>
    imports.flatMap(({ specifier, line }) => {
      const target = resolveImport(path, specifier);
      // The build generates the `_code.js` files. The sources hold only their declarations.
      if (target !== undefined && (known.has(target) || target.endsWith('_code.js'))) return [];
      const problem =
        target === undefined
          ? packageProblem(path, specifier)
          : `imports ${specifier}, which is no source of the project`;
      return problem === undefined ? [] : [`${path}:${line}: ${problem}`];
    }),
  );
}

/**
 * Returns the imports of `product` that would fail once the package is installed.
 * @param packages The packages that an installation has.
 */
export function unshippedImports(product: readonly SourceFile[], packages: readonly string[]): string[] {
  return product.flatMap(({ path, imports }) =>
    imports.flatMap(({ specifier, line }) => {
      const target = resolveImport(path, specifier);
      const isShipped =
        target === undefined
          ? isBuiltin(specifier) || packages.includes(packageOf(specifier))
          : isProduct(target);
      return isShipped ? [] : [`${path}:${line}: imports ${specifier}, which an installation lacks`];
    }),
  );
}

/** Returns the imports that run upward in `FOLDERS`, and the files of folders that are not listed there. */
export function upwardImports(product: readonly SourceFile[]): string[] {
  const heightOf = (path: string): number =>
    /^src\/[^/]+$/.test(path) ? FOLDERS.length : FOLDERS.findIndex((folder) => path.startsWith(folder));
  return [...edgesOf(product)].flatMap(([path, targets]) =>
    heightOf(path) < 0
      ? [`${path}: its folder has no place in FOLDERS of test/system/rules/modules.ts`]
      : targets.filter((target) => heightOf(target) > heightOf(path)).map((target) => `${path} -> ${target}`),
  );
}

/** Returns the imports that run upward in `NODE_ORDER`, and the files of folders that it lacks. */
export function upwardNodeImports(product: readonly SourceFile[]): string[] {
  const heightOf = (path: string): number => {
    const height = NODE_ORDER.findIndex((place) => isAmong(path, [place]));
    return height < 0 && /^src\/node\/[^/]+$/.test(path) ? NODE_ORDER.length : height;
  };
  return [...edgesOf(product.filter(({ path }) => path.startsWith('src/node/')))].flatMap(
    ([path, targets]) =>
      heightOf(path) < 0
        ? [`${path}: its folder has no place in NODE_ORDER of test/system/rules/modules.ts`]
        : targets
            .filter((target) => heightOf(target) > heightOf(path))
            .map((target) => `${path} -> ${target}`),
  );
}

function edgesOf(files: readonly SourceFile[]): Map<string, string[]> {
  const known = new Set(files.map((file) => file.path));
  return new Map(
    files.map((file) => [
      file.path,
      file.imports
        .map((one) => resolveImport(file.path, one.specifier))
        .filter((target) => target !== undefined && known.has(target)) as string[],
    ]),
  );
}

/** Returns the import cycles that a depth-first search finds, formatted as `a -> b -> a`. */
export function cycles(files: readonly SourceFile[]): string[] {
  return cyclesIn(edgesOf(files));
}

/** Cycles among folders with the same parent. A folder includes everything below it. */
export function folderCycles(files: readonly SourceFile[]): string[] {
  const edges = new Map<string, Set<string>>();
  for (const [path, targets] of edgesOf(files)) {
    const from = path.split('/').slice(0, -1);
    for (const target of targets) {
      const to = target.split('/').slice(0, -1);
      const depth = from.findIndex((name, at) => name !== to[at]) + 1;
      if (depth === 0 || depth > to.length) continue;
      const folder = from.slice(0, depth).join('/');
      edges.set(folder, (edges.get(folder) ?? new Set<string>()).add(to.slice(0, depth).join('/')));
    }
  }
  return cyclesIn(edges);
}

function cyclesIn(edges: ReadonlyMap<string, Iterable<string>>): string[] {
  const done = new Set<string>();
  const found: string[] = [];
  const visit = (path: string, trail: string[]): void => {
    const at = trail.indexOf(path);
    if (at >= 0) {
      found.push([...trail.slice(at), path].join(' -> '));
      return;
    }
    if (done.has(path)) return;
    trail.push(path);
    for (const target of edges.get(path) ?? []) visit(target, trail);
    trail.pop();
    done.add(path);
  };
  for (const path of edges.keys()) visit(path, []);
  return found;
}

/** Returns the product files that no file imports, not even a test. `roots` are exempt. */
export function orphans(files: readonly SourceFile[], roots: readonly string[]): string[] {
  const imported = new Set([...edgesOf(files).values()].flat());
  return files.map((file) => file.path).filter((path) => !imported.has(path) && !isAmong(path, roots));
}

/** Returns the folders that have no file reachable from the roots. Such folders ship dead code. */
export function unreachableFolders(files: readonly SourceFile[], roots: readonly string[]): string[] {
  const edges = edgesOf(files);
  const reached = new Set<string>();
  const queue = [...edges.keys()].filter((path) => isAmong(path, roots));
  for (let path = queue.pop(); path !== undefined; path = queue.pop()) {
    if (reached.has(path)) continue;
    reached.add(path);
    queue.push(...(edges.get(path) ?? []));
  }
  const folderOf = (path: string): string => path.slice(0, path.lastIndexOf('/'));
  const live = new Set([...reached].map(folderOf));
  return [...new Set([...edges.keys()].map(folderOf))].filter((folder) => !live.has(folder));
}
