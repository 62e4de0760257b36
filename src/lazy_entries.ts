/**
 * Lazy wrappers for `connect`, `open` and `startServer`. Each imports its implementation on first use, so a
 * program loads only those that it calls.
 */
import type { connect as connectToCluster } from './connect.ts';
import type { EmbeddedStore, OpenOptions } from './embedded.ts';
import type { Server, ServerOptions } from './server.ts';

/** Connects to a cluster. It loads and calls the `connect` that `kvorum/client` exports. */
export const connect = (async (options: Parameters<typeof connectToCluster>[0]) =>
  (await import('./connect.ts')).connect(options)) as typeof connectToCluster;

/**
 * Opens an embedded store in this process. Writes are fully durable unless `config.storage.durability`
 * overrides that. An idle store does not keep the process alive and closes when the program ends.
 * @throws KvError LOCKED, CORRUPT, CONFIG_INVALID, NO_SPACE, TREE_UNAVAILABLE
 */
export function open(options: OpenOptions & { readonly keys: 'utf8' }): Promise<EmbeddedStore<string>>;
export function open(options: OpenOptions): Promise<EmbeddedStore>;
export async function open(options: OpenOptions): Promise<EmbeddedStore | EmbeddedStore<string>> {
  return (await import('./embedded.ts')).open(options);
}

/**
 * @throws KvError LOCKED, CORRUPT, CONFIG_INVALID, NO_SPACE, UNAVAILABLE (address in use, cluster
 * unreachable)
 */
export async function startServer(options: ServerOptions): Promise<Server> {
  return (await import('./server.ts')).startServer(options);
}
