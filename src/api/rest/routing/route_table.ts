/** Finds the route of a request by its method and path. */
import { HttpProblem } from './problem.ts';
import type { Route } from './route.ts';

/** Path parameters that may contain slashes. */
const MULTI_SEGMENT_PARAMETERS: ReadonlySet<string> = new Set(['key', 'name']);

interface PathRoutes {
  readonly pattern: RegExp;
  readonly names: readonly string[];
  readonly byMethod: Map<string, Route>;
}

export interface FoundRoute {
  readonly route: Route;
  /** Path parameters, still percent-encoded. */
  readonly path: ReadonlyMap<string, string>;
}

export class RouteTable {
  readonly #paths = new Map<string, PathRoutes>();

  constructor(routes: readonly Route[]) {
    for (const route of routes) {
      const known = this.#paths.get(route.path);
      if (known === undefined) this.#paths.set(route.path, pathRoutes(route));
      else known.byMethod.set(route.method, route);
    }
  }

  /** @throws HttpProblem 404, 405 */
  find(method: string, path: string): FoundRoute {
    for (const { pattern, names, byMethod } of this.#paths.values()) {
      const match = pattern.exec(path);
      if (match === null) continue;
      const route = byMethod.get(method);
      if (route === undefined) throw notAllowed(method, path, [...byMethod.keys()]);
      return { route, path: new Map(names.map((name, at) => [name, match[at + 1] ?? ''])) };
    }
    throw new HttpProblem(404, `there is nothing at ${path}`);
  }
}

export function notAllowed(method: string, path: string, allowed: readonly string[]): HttpProblem {
  const allow = allowed.join(', ');
  return new HttpProblem(405, `${method} is not for ${path}, allowed: ${allow}`, { allow });
}

function pathRoutes(route: Route): PathRoutes {
  const names: string[] = [];
  const pattern = route.path.replace('.', '\\.').replace(/\{(\w+)\}/g, (_, name: string) => {
    names.push(name);
    return MULTI_SEGMENT_PARAMETERS.has(name) ? '(.+)' : '([^/]+)';
  });
  const end = pattern.endsWith(')') ? '' : '/?';
  return { pattern: new RegExp(`^${pattern}${end}$`), names, byMethod: new Map([[route.method, route]]) };
}
