/** The versions of Kvorum that one benchmark can measure: this build, another build, and a release. */
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import type * as Kvorum from 'kvorum';
import type { UnpackedProgram } from '../../test/releases/kept_program.ts';
import { buildRevision } from './compare.ts';

/** The last release, and its commit. */
export const EARLIER_RELEASE = '0.9.0';
const EARLIER_COMMIT = '4f242eb8';

/** @param root A built checkout. Default: this one. */
function builtProgram(root = fileURLToPath(new URL('../../..', import.meta.url))): UnpackedProgram {
  const bundles = join(root, 'build', 'esm');
  return { main: join(bundles, 'cli', 'main.js'), index: join(bundles, 'index.js') };
}

/** Returns the program of `EARLIER_RELEASE`, which it builds from git, or else that of the checkout. */
export async function programOf(version: string, checkout: string | undefined): Promise<UnpackedProgram> {
  return builtProgram(version === EARLIER_RELEASE ? await buildRevision(EARLIER_COMMIT) : checkout);
}

export async function openVersion(
  library: string,
  path: string,
  durability: 'os' | 'fsync',
): Promise<Kvorum.EmbeddedStore> {
  const { open }: typeof Kvorum = await import(pathToFileURL(library).href);
  return open({ path, config: { storage: { durability } } });
}
