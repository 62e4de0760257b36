/**
 * Makes esbuild keep chosen modules together in one chunk.
 *
 * esbuild makes a chunk for each set of entry points that share code, and counts every `import()` as an entry
 * point. That cuts a store into dozens of files, and Node takes over a millisecond for each. It has no option
 * against this, so an entry point that reaches one module of a group is made to reach them all.
 *
 * Invariant: only new modules import a group, and no module imports those statically. So there is no new
 * cycle, and every module still runs once, after those that it imports.
 */
import { posix, relative, resolve } from 'node:path';
import type { Metafile, Plugin } from 'esbuild';

/** The modules of an earlier build, by their path from the project's root. */
export type ImportGraph = Metafile['inputs'];

/** Returns `roots` and all that loading them loads. */
export function loadedBy(graph: ImportGraph, roots: readonly string[]): Set<string> {
  const modules = new Set(roots);
  for (const module of modules)
    for (const { path, kind, external } of graph[module]!.imports)
      if (!external && kind !== 'dynamic-import') modules.add(path);
  return modules;
}

/**
 * The module `group:N` reaches all modules of the group with this index.
 * REQUIRES: no entry point has a default export.
 * @param groups A module belongs to the first group that lists it. A group lists all that its modules import.
 */
export function chunkGroups(graph: ImportGraph, groups: readonly (readonly string[])[]): Plugin {
  const groupOf = new Map<string, number>();
  for (const [group, modules] of groups.entries())
    for (const module of modules) if (!groupOf.has(module)) groupOf.set(module, group);
  const groupImports = (modules: Iterable<string>): string[] =>
    [...new Set([...modules].flatMap((module) => groupOf.get(module) ?? []))].map(
      (group) => `import 'group:${group}';`,
    );
  const quoted = (module: string): string => JSON.stringify(resolve(module));
  const source = (lines: string[]) => ({ contents: lines.join('\n'), resolveDir: '.' });
  // Each call of a plugin costs time, so the filter names the files.
  const lazyNames = Object.values(graph)
    .flatMap(({ imports }) => imports.filter(({ kind, external }) => kind === 'dynamic-import' && !external))
    .map(({ path }) => posix.basename(path));
  const filter = new RegExp(`^(\\./)?build/|^\\..*/(${[...new Set(lazyNames)].join('|')})$`);
  return {
    name: 'chunk groups',
    setup(build) {
      build.onResolve({ filter }, ({ kind, path, resolveDir }) => {
        if (kind !== 'entry-point' && kind !== 'dynamic-import') return undefined;
        const module = relative('.', resolve(resolveDir, path)).replaceAll('\\', '/');
        return { namespace: 'entry', path: module };
      });
      build.onLoad({ filter: /./, namespace: 'entry' }, ({ path }) =>
        source([`export * from ${quoted(path)};`, ...groupImports(loadedBy(graph, [path]))]),
      );
      build.onResolve({ filter: /^group:/ }, ({ path }) => ({
        namespace: 'group',
        path: path.slice('group:'.length),
      }));
      build.onLoad({ filter: /./, namespace: 'group' }, ({ path }) => {
        const modules = groups[Number(path)]!;
        const earlier = modules.filter((module) => groupOf.get(module) !== Number(path));
        // Unlike a bare import, this draws no warning for a module without side effects.
        return source([
          ...groupImports(earlier),
          ...modules.map((module) => `import {} from ${quoted(module)};`),
        ]);
      });
    },
  };
}
