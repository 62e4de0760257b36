/** What a load is: one call, made through one API by many callers. The tables of loads use these types. */
import type { Store } from '../../../../src/client/types/store_types.ts';
import type { StoreClient } from '../clients/store.ts';
import type { Input } from '../requests/rest.ts';

/** Each API, and the column of `Recipe` that drives it. */
export const APIS = {
  binary: 'store',
  nats: 'store',
  grpc: 'etcd',
  gateway: 'etcd',
  rest: 'rest',
  restHttp2: 'rest',
  natsJson: 'rest',
} as const;
export type Api = keyof typeof APIS;

export interface Load {
  /** A key of `RECIPES`. */
  readonly name: string;
  readonly api: Api;
  /** The size of the values that it writes or reads. */
  readonly bytes: number;
  readonly connections: number;
  /** The concurrent calls on each connection. */
  readonly callers: number;
  /** The callers stop reading in the middle of a stream or of a large answer. */
  readonly stalls: boolean;
}

/** One of a load's concurrent callers. */
export interface Caller {
  readonly id: number;
  readonly load: Load;
  /** Text of `load.bytes` that does not compress well, and its bytes. */
  readonly text: string;
  readonly value: Buffer;
  /** Aborts when the load ends. */
  readonly signal: AbortSignal;
  /** Counts a part of a stream as an answer. If the load stalls, it settles only when the load ends. */
  received(): Promise<void>;
}

/** The fields of an answer, if it is small. */
export type Fields = Readonly<Record<string, unknown>>;
/** Calls a method such as `KV/Put`, and reads all its answers. */
export type EtcdClient = (method: string, request: object) => Promise<Fields>;
/** Calls a route by its operation id, and reads the whole answer. */
export type RestClient = (operationId: string, input?: Input, authorization?: string) => Promise<Fields>;

/** How to make one call through each kind of client. A caller repeats it until the load ends. */
export interface Recipe {
  readonly store?: (client: StoreClient, caller: Caller) => Promise<unknown>;
  readonly etcd?: (client: EtcdClient, caller: Caller) => Promise<unknown>;
  readonly rest?: (client: RestClient, caller: Caller) => Promise<unknown>;
  /** APIs of these kinds that do not offer the call. */
  readonly notOver?: readonly Api[];
  /** `sends`: each call uploads `load.bytes`. `stored`: it works on the stored values of that size. */
  readonly values?: 'sends' | 'stored';
  /** The call stays open, so the load's time starts when all callers have had their first answer. */
  readonly staysOpen?: true;
  readonly needsLogin?: true;
  /** Runs once before the load. */
  readonly prepare?: (root: Store, caller: Caller) => Promise<unknown>;
  /** Runs again and again beside the load. */
  readonly feed?: (root: Store, caller: Caller) => Promise<unknown>;
  /** Errors, as `CODE: message`, that a limit of this call explains. */
  readonly refusals?: RegExp;
}

export const ROOT = { user: 'root', password: 'a password' };

/** The stored values: how many there are of each size. */
export const STORED_COUNTS: ReadonlyMap<number, number> = new Map([
  [10, 2],
  [100, 2_000],
  // Just below the sizes from which a read or a result always reserves its memory.
  [60_000, 150],
  [100_000, 150],
  [1_000_000, 15],
  [8_000_000, 8],
]);
export const storedPrefix = (bytes: number): string => `stored/${bytes}/`;
/** The keys that loads write. They are deleted after each round. */
export const OWN_PREFIX = 'own/';
export const QUEUE = 'jobs';

export async function inBatches<T>(items: readonly T[], work: (item: T) => Promise<unknown>): Promise<void> {
  for (let at = 0; at < items.length; at += 2_000) await Promise.all(items.slice(at, at + 2_000).map(work));
}
