/** The versions of Kvorum that one benchmark can measure: this build, another build, and a release. */
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import type * as Kvorum from 'kvorum';
import type { UnpackedProgram } from '../../test/releases/kept_program.ts';

/** @param root A built checkout. Default: this one. */
export function builtProgram(root = fileURLToPath(new URL('../../..', import.meta.url))): UnpackedProgram {
  const bundles = join(root, 'build', 'esm');
  return { main: join(bundles, 'cli', 'main.js'), index: join(bundles, 'index.js') };
}

export async function openVersion(
  library: string,
  path: string,
  durability: 'os' | 'fsync',
): Promise<Kvorum.EmbeddedStore> {
  const { open }: typeof Kvorum = await import(pathToFileURL(library).href);
  return open({ path, config: { storage: { durability } } });
}
