/** The public types of the cluster for tests. */
import type { ConnectOptions } from '../../client/connect_with.ts';
import type { Bytes, Codec, Store, Tuple, Value } from '../../client/types/store_types.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { ConfigInput } from '../../foundation/settings/config.ts';

/** `Amount` is the type of sizes and durations in `config`: numbers, or also strings with units. */
export interface TestClusterOptions<Amount = number> {
  /** The number of nodes, from 1 to 9. Defaults to 3. */
  readonly nodes?: number | undefined;
  /** The settings of every node. Those that need a port or a file are refused. */
  readonly config?: ConfigInput<Amount> | undefined;
  /** Receives the log messages of all nodes. By default, errors and weighty ones become process warnings. */
  readonly logger?: Logger | undefined;
}

/** The options of `TestCluster.connect`. */
export interface TestConnectOptions extends Omit<ConnectOptions, 'wait' | 'endpoints' | 'nats' | 'tls'> {
  /** The only node that the store reaches. By default it reaches all, on every side of a partition. */
  readonly node?: number | undefined;
}

/** A cluster in this process whose nodes a test can stop and partition, as `startTestCluster` returns it. */
export interface TestCluster extends AsyncDisposable {
  /** The ids of the nodes, from 1. */
  readonly nodes: readonly number[];
  /** Returns a new store, as `connect` does. */
  connect<V>(options: TestConnectOptions & { keys: 'utf8'; codec: Codec<V> }): Promise<Store<V, V, string>>;
  connect<V>(options: TestConnectOptions & { keys: 'tuple'; codec: Codec<V> }): Promise<Store<V, V, Tuple>>;
  connect<V>(options: TestConnectOptions & { codec: Codec<V> }): Promise<Store<V, V>>;
  connect(options: TestConnectOptions & { keys: 'utf8' }): Promise<Store<Value, Bytes, string>>;
  connect(options: TestConnectOptions & { keys: 'tuple' }): Promise<Store<Value, Bytes, Tuple>>;
  connect(options?: TestConnectOptions): Promise<Store>;
  /**
   * Waits for a leader that a majority confirms, and returns its id.
   * @throws KvError NO_LEADER after `timeoutMs`, by default 4 seconds
   */
  leader(options?: { readonly timeoutMs?: number | undefined }): Promise<number>;
  /**
   * Lets nodes reach only their own group, in place of any earlier partition. The nodes that no group names
   * form one more, so `partition([1])` isolates node 1.
   */
  partition(...groups: readonly (readonly number[])[]): void;
  /** Ends the partition. */
  heal(): void;
  /** Stops nodes without warning: their connections break, and they hand over nothing. Their disks stay. */
  stop(...nodes: readonly number[]): Promise<void>;
  /** Starts nodes from their disks, and first stops those that run. */
  restart(...nodes: readonly number[]): Promise<void>;
  /** Closes all stores, stops all nodes and discards the data. */
  close(): Promise<void>;
}
