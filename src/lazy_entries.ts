/** `open` and `startServer` of the package. Each loads its code on first use, so a client loads neither. */
import type { EmbeddedStore, OpenOptions } from './embedded.ts';
import type { Server, ServerOptions } from './server.ts';

/**
 * Opens a store in this process: full durability unless `config.storage.durability` says otherwise. A program that has nothing more to do ends, and closes it.
 * @throws KvError LOCKED, CORRUPT, CONFIG_INVALID, NO_SPACE, TREE_UNAVAILABLE
 */
export function open(options: OpenOptions & { readonly keys: 'utf8' }): Promise<EmbeddedStore<string>>;
export function open(options: OpenOptions): Promise<EmbeddedStore>;
export async function open(options: OpenOptions): Promise<EmbeddedStore | EmbeddedStore<string>> {
  return (await import('./embedded.ts')).open(options);
}

/** @throws KvError LOCKED, CORRUPT, CONFIG_INVALID, NO_SPACE, UNAVAILABLE (address in use, cluster unreachable) */
export async function startServer(options: ServerOptions): Promise<Server> {
  return (await import('./server.ts')).startServer(options);
}
