/**
 * Lazy wrappers for the package's main functions. Each imports its implementation on first use, so a program
 * loads only those that it calls.
 *
 * Invariant: a function's last overload takes its plain options type. `Parameters<typeof f>` reads that
 * overload, so a wider one there would break the programs that wrap the function. The first overload of
 * `startServer` returns a plain `Server`, because options of the type `any` select it.
 */
import type { connect as connectToCluster } from './client/connect.ts';
import type { Bytes, Codec, Store, Tuple, Value } from './client/types/store_types.ts';
import type { open as openEmbedded } from './embedded/open.ts';
import type { RestoreSnapshotOptions } from './server/restore_snapshot.ts';
import type { Server, ServerOptions } from './server/start_server.ts';
import type { TestCluster, TestClusterOptions } from './server/testing/cluster_types.ts';

type AnyServerOptions = ServerOptions<string | readonly string[], number | string>;
/** The type of the keys that a store returns with the option `keys`. */
type KeyType<Keys> = Keys extends 'utf8' ? string : Keys extends 'tuple' ? Tuple : Bytes;

/** Connects to a cluster. It loads and calls the `connect` that `kvorum/client` exports. */
export const connect = (async (...args: Parameters<typeof connectToCluster>) =>
  (await import('./client/connect.ts')).connect(...args)) as typeof connectToCluster;

/**
 * Opens an embedded store in this process. Writes are fully durable unless `config.storage.durability`
 * overrides that. An idle store does not keep the process alive and closes when the program ends.
 * @throws KvError LOCKED, CORRUPT, CONFIG_INVALID, NO_SPACE, TREE_UNAVAILABLE
 */
export const open = (async (...args: Parameters<typeof openEmbedded>) =>
  (await import('./embedded/open.ts')).open(...args)) as typeof openEmbedded;

/**
 * Starts a node in this process, which serves clients and can be a member of a cluster. `keys` and `codec`
 * apply to its `store`, as in `open`.
 * @throws KvError LOCKED, CORRUPT, CONFIG_INVALID, NO_SPACE, UNAVAILABLE (address in use, cluster
 * unreachable)
 */
export function startServer(
  options: AnyServerOptions & { readonly keys?: undefined; readonly codec?: undefined },
): Promise<Server>;
export function startServer<V, Keys extends 'utf8' | 'tuple' | undefined = undefined>(
  options: AnyServerOptions & { readonly keys?: Keys; readonly codec: Codec<V> },
): Promise<Server<Store<V, V, KeyType<Keys>>>>;
export function startServer<Keys extends 'utf8' | 'tuple'>(
  options: AnyServerOptions & { readonly keys: Keys },
): Promise<Server<Store<Value, Bytes, KeyType<Keys>>>>;
export function startServer(options: AnyServerOptions): Promise<Server>;
export function startServer(options: ServerOptions): Promise<Server>;
export async function startServer(...args: [options: AnyServerOptions]): Promise<Server<unknown>> {
  return (await import('./server/start_server.ts')).startServer(...args);
}

/**
 * Creates a data directory from a snapshot, for `open` or `startServer`. It holds a new cluster of one
 * member, which others can join.
 * @throws KvError INVALID_ARGUMENT (the directory is not empty), NOT_FOUND, CORRUPT, NO_SPACE
 */
export async function restoreSnapshot(options: RestoreSnapshotOptions): Promise<void> {
  return (await import('./server/restore_snapshot.ts')).restoreSnapshot(options);
}

/**
 * Starts a cluster for tests: real nodes in this process and in real time, with no port and no file. Resolves
 * once it has a leader.
 * @throws KvError INVALID_ARGUMENT, CONFIG_INVALID, UNSUPPORTED (fake timers)
 */
export function startTestCluster(options?: TestClusterOptions<number | string>): Promise<TestCluster>;
export function startTestCluster(options?: TestClusterOptions): Promise<TestCluster>;
export async function startTestCluster(options?: TestClusterOptions<number | string>): Promise<TestCluster> {
  return (await import('./server/testing/test_cluster.ts')).startTestCluster(options);
}
