/** Opens an embedded store with any version of Kvorum. */
import { pathToFileURL } from 'node:url';
import type * as Kvorum from 'kvorum';

export async function openVersion(
  library: string,
  path: string,
  durability: 'os' | 'fsync',
): Promise<Kvorum.EmbeddedStore> {
  const { open }: typeof Kvorum = await import(pathToFileURL(library).href);
  return open({ path, config: { storage: { durability } } });
}
