/**
 * Lets Node keep the compiled code of the command's files, in `~/.cache/kvorum`. Node compares each file's
 * checksum before it uses the code, and ignores a cache that it cannot read or write.
 *
 * Invariant: no other user can write to the folder, or replace it, because its content is run. That rules out
 * Node's default, which lies in the shared temporary folder.
 */

export function useCompileCache(): void {
  // An `import` of `node:fs` reads all its exports, which makes Node load its streams and promises.
  const { existsSync, mkdirSync, statSync } = process.getBuiltinModule('node:fs');
  const { dirname } = process.getBuiltinModule('node:path');
  const { HOME, XDG_CACHE_HOME, NODE_DISABLE_COMPILE_CACHE, NODE_V8_COVERAGE } = process.env;
  const caches = XDG_CACHE_HOME || (HOME && `${HOME}/.cache`);
  // Cached code reports less precise coverage.
  if (!caches?.startsWith('/') || NODE_DISABLE_COMPILE_CACHE || NODE_V8_COVERAGE) return;
  const isOwn = (path: string): boolean => {
    const { uid, mode } = statSync(path);
    return uid === process.geteuid?.() && (mode & 0o022) === 0;
  };
  const folder = `${caches}/kvorum`;
  try {
    for (const path of [caches, folder]) {
      // After `sudo`, the home may be another user's, who could not use a folder of root's.
      if (!existsSync(path) && isOwn(dirname(path))) mkdirSync(path, { recursive: true, mode: 0o700 });
      if (!isOwn(path)) return;
    }
    process.getBuiltinModule('node:module').enableCompileCache(folder);
  } catch {
    // The home is missing, full or read-only. The command then only starts more slowly.
  }
}
