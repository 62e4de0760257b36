/**
 * Locates a worker thread's script next to the module that starts it, and detects when a bundler has moved
 * that module.
 *
 * After bundling, `import.meta.url` may be the original path (which may no longer exist), the bundle's own
 * path, or undefined.
 */
import { existsSync } from 'node:fs';

/**
 * @param moduleUrl The calling module's `import.meta.url`.
 * @param moduleName The calling module's file name when it is not bundled.
 * @returns The script's URL, or undefined if the module was bundled.
 */
export function workerFile(moduleUrl: string | undefined, moduleName: string, name: string): URL | undefined {
  if (moduleUrl === undefined || !moduleUrl.startsWith('file:') || !moduleUrl.endsWith(`/${moduleName}`))
    return undefined;
  const file = new URL(name, moduleUrl);
  return existsSync(file) ? file : undefined;
}
