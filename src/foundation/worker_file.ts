/**
 * The file of a thread: it lies beside the module that starts the thread, unless a bundler has put that module into another file.
 *
 * A bundler leaves the address of the module as it was, where the program may run no more, or puts its own file there, or nothing.
 */
import { existsSync } from 'node:fs';

/**
 * @param moduleUrl `import.meta.url` of a module
 * @param moduleName how its file is called
 * @returns undefined: bundled
 */
export function workerFile(moduleUrl: string | undefined, moduleName: string, name: string): URL | undefined {
  if (moduleUrl === undefined || !moduleUrl.startsWith('file:') || !moduleUrl.endsWith(`/${moduleName}`))
    return undefined;
  const file = new URL(name, moduleUrl);
  return existsSync(file) ? file : undefined;
}
