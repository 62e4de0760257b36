/**
 * The embedded store: a single node in this process, with the same interface as the cluster client.
 *
 * Invariant: `open` fails with LOCKED if any process, including this one, already has the directory open.
 */

import { resolve } from 'node:path';
import { MemoryNetwork } from '../transports/memory.ts';
import { getMany } from './api/threads/get_many.ts';
import { ReaderHub } from './api/threads/reader_hub.ts';
import { ReaderThread } from './api/threads/reader_thread.ts';
import { tracedChannel } from './client/channel_wrappers.ts';
import { checkedCodec } from './client/codecs.ts';
import { withSignalAndTimeout } from './client/requests/call_options.ts';
import { flatKey, type KeyForm, keyFormOf, storedKeyOf } from './client/requests/key_range.ts';
import { ANY, KnownOptions } from './client/requests/known_options.ts';
import { CODEC, FLAG, OPTIONS } from './client/requests/option_names.ts';
import { createStore } from './client/store.ts';
import type { AnyKey, Codec, ReadCallOptions, Store, Tuple, Value } from './client/types/store_types.ts';
import { KvError } from './foundation/errors.ts';
import type { Logger } from './foundation/observability/logger.ts';
import { processWarnings } from './foundation/observability/logger.ts';
import { withTimerBoundary } from './foundation/observability/timer_boundary.ts';
import type { Tracer } from './foundation/observability/tracing/tracer.ts';
import type { Ports } from './foundation/ports.ts';
import { type Config, type ConfigInput, parseConfig } from './foundation/settings/config.ts';
import { VERSION } from './foundation/version.ts';
import { singleNodeIdentity } from './node/directory/bootstrap.ts';
import { KvorumNode } from './node/node.ts';
import { realPorts, unrefPorts } from './real_ports.ts';
import { refuseEmptyPath } from './storage/disk/foreign_directory.ts';
import { MemoryDisk } from './storage/disk/memory_disk.ts';
import { NodeDisk } from './storage/disk/node_disk.ts';
import { processMemory } from './storage/process_memory.ts';
import { SharedReads } from './storage/shared/shared_reads.ts';
import { closeOnExit, keepProcessAlive } from './wiring/embedded/close_on_exit.ts';
import { EmbeddedChannel } from './wiring/embedded/embedded_channel.ts';

const OPEN_TIMEOUT_MS = 60_000;

export interface OpenOptions extends KeyForm {
  /** The data directory, which is created if it is missing. Cannot be combined with `memory`. */
  readonly path?: string;
  /** Keeps all data in memory and discards it on close. Intended for tests. */
  readonly memory?: boolean;
  /** Settings that differ from the defaults (config.ts). */
  readonly config?: ConfigInput;
  /** The number of reader threads, from 0 (the default) to 60. An unused thread costs only address space. */
  readonly readers?: number;
  /**
   * Receives the store's log messages. By default only errors are reported, as process warnings
   * (`process.on('warning')`, stderr).
   */
  readonly logger?: Logger;
  /** Traces every call. Use `tracing()` from kvorum/otel. */
  readonly tracer?: Tracer;
  /** Refuses unknown options, here and in every call. By default each causes one process warning. */
  readonly strict?: boolean | undefined;
}
type TextKeys = { readonly keys: 'utf8' };
type TupleKeys = { readonly keys: 'tuple' };
type AnyOptions = OpenOptions & { readonly codec?: Codec<unknown> | undefined };
type AnyStore = EmbeddedStore<unknown, unknown, unknown>;

const OPEN_OPTIONS = new KnownOptions<AnyOptions>('open', {
  path: ANY,
  memory: FLAG,
  config: ANY,
  readers: ANY,
  logger: ANY,
  keys: ANY,
  codec: CODEC,
  tracer: ANY,
  strict: FLAG,
});

/** An in-process store with optional reader threads. */
export interface EmbeddedStore<K = Uint8Array, In = Value, Out = Uint8Array> extends Store<In, Out, K> {
  /** `getMany` divides its keys among those that are running. Each starts on its first `run`. */
  readonly readers: readonly ReaderThread[];
}

/**
 * Opens a store in this process. It is fully durable unless `config.storage.durability` says otherwise. An
 * idle store does not keep the process alive and is closed on exit.
 * @throws KvError LOCKED, CORRUPT, CONFIG_INVALID, NO_SPACE, TREE_UNAVAILABLE
 */
export function open<V>(
  options: OpenOptions & TextKeys & { codec: Codec<V> },
): Promise<EmbeddedStore<string, V, V>>;
export function open<V>(
  options: OpenOptions & TupleKeys & { codec: Codec<V> },
): Promise<EmbeddedStore<Tuple, V, V>>;
export function open<V>(options: OpenOptions & { codec: Codec<V> }): Promise<EmbeddedStore<Uint8Array, V, V>>;
export function open(options: OpenOptions & TextKeys): Promise<EmbeddedStore<string>>;
export function open(options: OpenOptions & TupleKeys): Promise<EmbeddedStore<Tuple>>;
export function open(options: OpenOptions): Promise<EmbeddedStore>;
export async function open(input: AnyOptions, extra?: unknown): Promise<AnyStore> {
  const options = OPEN_OPTIONS.check(input, input?.strict, extra);
  // The store's background timers do not keep the process alive, so hold it open during startup.
  return keepProcessAlive(() => openEmbedded(options));
}

async function openEmbedded(options: AnyOptions): Promise<AnyStore> {
  const withKeyForm = keyFormOf(options);
  const { codec, strict } = options;
  const path = pathOf(options);
  const ports = unrefPorts();
  const logger = options.logger ?? processWarnings;
  const config = parseConfig(options.config, processMemory().limitBytes);
  const address = 'embedded:0';
  let fatalError: KvError | undefined;
  const shared =
    options.readers === undefined || options.readers === 0 ? undefined : new SharedReads(options.readers);
  if (shared !== undefined && process.versions['bun'] !== undefined)
    throw new KvError('UNSUPPORTED', 'Bun crashes when a reader thread ends: omit `readers`, or use Node.js');
  const node = await KvorumNode.start({
    path,
    config,
    ports,
    guardedTimers: withTimerBoundary(ports, logger).timers,
    disk: options.memory ? new MemoryDisk() : new NodeDisk(),
    logger,
    version: VERSION,
    pid: process.pid,
    rssBytes: () => process.memoryUsage.rss(),
    create: async () =>
      singleNodeIdentity(ports.random, { peerAddress: address, clientAddress: address }, config.storage.tree),
    transport: (identity) => new MemoryNetwork({ ports }).transport(identity.nodeId),
    endpoints: [],
    batching: 'turn',
    embedded: true,
    shared,
    onEnd: (error) => {
      fatalError = error;
    },
  });
  try {
    await node.whenLed(OPEN_TIMEOUT_MS);
    await node.whenApplied(OPEN_TIMEOUT_MS);
    await node.beginExpiry();
    // Reader threads read the tables directly, and would see the expired keys.
    if (shared !== undefined) await node.expiryBacklog;
  } catch (error) {
    await node.stop();
    throw fatalError ?? error;
  }
  const readers = shared === undefined ? undefined : new StoreReaders(shared, node, config, ports, strict);
  // Calls use referenced timers, so that a pending call keeps the process alive.
  const callPorts = realPorts();
  const channel = new EmbeddedChannel(
    node.service,
    () => {
      unregister();
      return keepProcessAlive(async () => {
        await readers?.close();
        await node.stop();
      });
    },
    callPorts.timers,
  );
  const store = createStore({
    channel: tracedChannel(channel, options.tracer),
    limits: { ...config.limits, strict },
    ports: callPorts,
    maxSessionResults: config.limits.maxSessionResults,
  });
  const unregister = closeOnExit({
    isBusy: () => node.pending || channel.busy || node.expiryBacklog !== undefined,
    close: () => store.close(),
  });
  const threads = readers?.threads ?? [];
  const withKeys = withKeyForm(store);
  const view: Store<unknown, unknown, unknown> = codec === undefined ? withKeys : withKeys.withCodec(codec);
  const getManyHere = view.getMany.bind(view);
  return Object.assign(view, {
    readers: threads,
    async getMany(keys: readonly AnyKey[], input: ReadCallOptions = {}, extra?: unknown): Promise<unknown[]> {
      const call = OPTIONS.getMany.check(input, strict, extra);
      const running = threads.filter((reader) => reader.running);
      const isLatest = call.revision === undefined && call.atTimeMs === undefined;
      if (running.length === 0 || !isLatest || !Array.isArray(keys)) return getManyHere(keys, call);
      const { revision } = node.service.status();
      const values = await withSignalAndTimeout(call, false, callPorts.timers, () =>
        getMany(keys.map(flatKey), revision, running, (key) => store.get(key, { revision })),
      );
      if (codec === undefined) return values;
      const { decode } = checkedCodec(codec);
      return values.map((bytes, i) => bytes && decode(bytes, storedKeyOf(keys[i]!, config.limits)));
    },
  });
}

/** @throws KvError INVALID_ARGUMENT */
function pathOf({ path, memory = false }: OpenOptions): string {
  if (memory && path === undefined) return '/memory';
  if (memory) throw new KvError('INVALID_ARGUMENT', 'an in-memory store cannot have a path');
  if (typeof path !== 'string')
    throw new KvError(
      'INVALID_ARGUMENT',
      'open needs a directory, open({ path }), or open({ memory: true })',
    );
  refuseEmptyPath(path);
  // Resolve the path now, because the working directory may change later.
  return resolve(path);
}

/** The reader threads of an open store. */
class StoreReaders {
  readonly threads: readonly ReaderThread[];
  readonly #hub: ReaderHub;

  constructor(
    shared: SharedReads,
    node: KvorumNode,
    config: Config,
    ports: Ports,
    strict: boolean | undefined,
  ) {
    // Publish the initial revisions. The engine publishes only when it applies an entry, and log replay may
    // have applied none.
    const { revision, compactRevision } = node.service.status();
    shared.publishRevision(revision);
    shared.publishCompacted(compactRevision);
    const limits = { ...config.limits, requestTimeoutMs: config.node.requestTimeoutMs, strict };
    this.#hub = new ReaderHub({ shared, service: node.service, timers: ports.timers, limits });
    this.threads = Array.from({ length: shared.readers }, (_, index) => new ReaderThread(this.#hub, index));
  }

  async close(): Promise<void> {
    this.#hub.close();
    await Promise.all(this.threads.map((thread) => thread.terminate()));
  }
}
