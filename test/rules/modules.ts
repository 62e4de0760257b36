/**
 * Defines the allowed imports between folders. imports.test.ts applies this table to the sources, type
 * imports included.
 *
 * Paths are source paths relative to the project root. A path that ends in `/` matches everything below it,
 * and any other path matches one file. Files of the same module may always import each other. The most
 * specific row wins, so `src/foundation/errors.ts` takes precedence over `src/`.
 */
export interface Module {
  readonly name: string;
  /** The files that belong to the module. */
  readonly paths: readonly string[];
  /** Paths that the module may import. `everything` is for composition roots. */
  readonly mayImport: readonly string[] | 'everything';
  /** Paths that the module may import only with `import type`. */
  readonly mayImportTypes?: readonly string[];
  /** npm packages that the module may import. Defaults to none. */
  readonly packages?: readonly string[] | 'everything';
  /** If true, the module may not use Node modules, clocks, randomness, timers or promises. */
  readonly pure?: boolean;
}

/**
 * The product's folders, lowest first. A file imports only from its own folder and earlier ones, whatever its
 * module allows. The entry points at the top of src/ stand above all.
 */
export const FOLDERS = [
  ...['foundation', 'raft', 'storage', 'kv', 'wire', 'service', 'security'].map((name) => `src/${name}/`),
  'transports/',
  ...['node', 'client', 'layers', 'backup', 'api', 'transfer'].map((name) => `src/${name}/`),
  ...['embedded', 'server', 'sim', 'cli', 'console'].map((name) => `src/${name}/`),
];

/** Files that every module may import. The exception is raft, which may import only the error type. */
export const FOUNDATION = [
  'src/foundation/errors.ts',
  'src/foundation/ports.ts',
  'src/foundation/sleep.ts',
  'src/foundation/backoff.ts',
  'src/foundation/moment.ts',
  'src/foundation/settings/config.ts',
  'src/foundation/version.ts',
  'src/foundation/address.ts',
  'src/foundation/did_you_mean.ts',
  'src/foundation/worker_file.ts',
  'src/foundation/record.ts',
  'src/foundation/byte_views.ts',
  'src/foundation/is_object.ts',
  'src/foundation/lazy.ts',
  'src/foundation/counted.ts',
  'src/foundation/slab.ts',
  'src/foundation/pending_map.ts',
  'src/foundation/turn_share.ts',
  'src/foundation/token_bucket.ts',
  'src/foundation/batch_size.ts',
  'src/foundation/durations.ts',
  'src/foundation/text_file.ts',
  'src/foundation/private_file.ts',
  'src/foundation/schema_issues.ts',
  'src/foundation/warnings.ts',
] as const;

const BYTE_STREAMS = ['src/foundation/streams/byte_stream.ts', 'src/foundation/streams/net_streams.ts'];
/** Metric instruments for hot paths. */
const INSTRUMENTS = 'src/foundation/observability/metrics/instruments.ts';
/** The definition of keys. */
const KEYSPACE = 'src/kv/model/keyspace.ts';
/** Requests and responses of the service. */
const MESSAGES = ['src/wire/messages/'];
/** How a tool writes the keys of a collection. */
const COLLECTION_RULES = ['src/layers/collections/keys.ts', 'src/layers/collections/loader.ts'];

export const MODULES: readonly Module[] = [
  {
    name: 'durations',
    paths: ['src/foundation/durations.ts'],
    mayImport: ['src/foundation/errors.ts', 'src/foundation/warnings.ts'],
  },
  { name: 'warnings', paths: ['src/foundation/warnings.ts'], mayImport: [] },
  { name: 'record', paths: ['src/foundation/record.ts'], mayImport: [] },
  { name: 'pending map', paths: ['src/foundation/pending_map.ts'], mayImport: [], pure: true },
  { name: 'turn share', paths: ['src/foundation/turn_share.ts'], mayImport: ['src/foundation/ports.ts'] },
  { name: 'token bucket', paths: ['src/foundation/token_bucket.ts'], mayImport: [], pure: true },
  { name: 'batch size', paths: ['src/foundation/batch_size.ts'], mayImport: ['src/foundation/errors.ts'] },
  {
    name: 'slab',
    paths: ['src/foundation/slab.ts'],
    mayImport: ['src/foundation/byte_views.ts', 'src/foundation/record.ts'],
  },
  { name: 'counted', paths: ['src/foundation/counted.ts'], mayImport: [], pure: true },
  { name: 'is object', paths: ['src/foundation/is_object.ts'], mayImport: [], pure: true },
  { name: 'lazy', paths: ['src/foundation/lazy.ts'], mayImport: [], pure: true },
  { name: 'byte views', paths: ['src/foundation/byte_views.ts'], mayImport: [], pure: true },
  { name: 'errors', paths: ['src/foundation/errors.ts'], mayImport: [], pure: true },
  { name: 'ports', paths: ['src/foundation/ports.ts'], mayImport: [], pure: true },
  { name: 'sleep', paths: ['src/foundation/sleep.ts'], mayImport: ['src/foundation/ports.ts'] },
  {
    name: 'backoff',
    paths: ['src/foundation/backoff.ts'],
    mayImport: ['src/foundation/ports.ts'],
    pure: true,
  },
  { name: 'moment', paths: ['src/foundation/moment.ts'], mayImport: ['src/foundation/ports.ts'] },
  { name: 'version', paths: ['src/foundation/version.ts'], mayImport: [], pure: true },
  { name: 'worker file', paths: ['src/foundation/worker_file.ts'], mayImport: [] },
  { name: 'near words', paths: ['src/foundation/did_you_mean.ts'], mayImport: [], pure: true },
  {
    name: 'schema issues',
    paths: ['src/foundation/schema_issues.ts'],
    mayImport: ['src/foundation/errors.ts'],
    packages: ['zod'],
    pure: true,
  },
  {
    name: 'config',
    paths: [
      'src/foundation/settings/config.ts',
      'src/foundation/settings/config_schema.ts',
      'src/foundation/settings/',
    ],
    mayImport: [
      'src/foundation/errors.ts',
      'src/foundation/did_you_mean.ts',
      'src/foundation/address.ts',
      'src/foundation/schema_issues.ts',
      'src/foundation/durations.ts',
      'src/foundation/is_object.ts',
    ],
    packages: ['zod'],
    pure: true,
  },
  {
    name: 'address',
    paths: ['src/foundation/address.ts'],
    mayImport: ['src/foundation/errors.ts'],
    pure: true,
  },
  { name: 'real ports', paths: ['src/foundation/real_ports.ts'], mayImport: ['src/foundation/ports.ts'] },
  { name: 'byte stream', paths: ['src/foundation/streams/byte_stream.ts'], mayImport: [] },
  {
    name: 'net streams',
    paths: ['src/foundation/streams/net_streams.ts'],
    mayImport: ['src/foundation/errors.ts', 'src/foundation/streams/byte_stream.ts'],
  },
  { name: 'saved text', paths: ['src/foundation/text_file.ts'], mayImport: [] },
  {
    name: 'private file',
    paths: ['src/foundation/private_file.ts'],
    mayImport: ['src/foundation/errors.ts', 'src/foundation/text_file.ts'],
  },
  {
    name: 'nats',
    paths: ['src/foundation/nats/'],
    mayImport: [...FOUNDATION, ...BYTE_STREAMS],
    packages: ['@nats-io/transport-node'],
  },
  {
    name: 'tls',
    paths: ['src/security/tls/'],
    mayImport: [
      ...FOUNDATION,
      ...BYTE_STREAMS,
      'src/foundation/private_file.ts',
      'src/security/certificates/',
      'src/foundation/observability/logger.ts',
    ],
  },
  { name: 'raft', paths: ['src/raft/'], mayImport: ['src/foundation/errors.ts'], pure: true },
  { name: 'instruments', paths: [INSTRUMENTS], mayImport: [], pure: true },
  {
    name: 'kv',
    paths: ['src/kv/'],
    mayImport: [...FOUNDATION],
    mayImportTypes: ['src/storage/engine/engine_port.ts'],
    pure: true,
  },
  {
    name: 'wire',
    paths: ['src/wire/'],
    mayImport: [...FOUNDATION, ...MESSAGES, 'src/raft/', 'src/kv/'],
    mayImportTypes: ['src/foundation/observability/tracing/', 'src/foundation/streams/byte_stream.ts'],
    packages: ['croner'],
  },
  {
    name: 'lineage schema',
    paths: ['src/wire/lineage_schema.ts'],
    mayImport: [...MESSAGES, 'src/foundation/lazy.ts'],
    packages: ['zod'],
  },
  {
    name: 'storage',
    paths: ['src/storage/'],
    mayImport: [...FOUNDATION, 'src/raft/types.ts', INSTRUMENTS],
    packages: ['@assemblyscript/loader', 'level-rocksdb'],
  },
  { name: 'certificates', paths: ['src/security/certificates/'], mayImport: [...FOUNDATION] },
  {
    name: 'security',
    paths: ['src/security/'],
    mayImport: [
      ...FOUNDATION,
      'src/kv/model/auth_types.ts',
      'src/service/identity.ts',
      'src/foundation/settings/',
      'src/foundation/observability/',
      'src/security/certificates/pem.ts',
    ],
    packages: ['jose', 'bcryptjs'],
  },
  {
    name: 'audit',
    paths: ['src/security/audit/'],
    mayImport: [
      ...FOUNDATION,
      'src/foundation/settings/config_schema.ts',
      'src/storage/disk/disk.ts',
      'src/wire/commands/actions.ts',
      'src/wire/queue/job_keys.ts',
      'src/service/pipeline.ts',
      KEYSPACE,
    ],
    mayImportTypes: [
      'src/kv/',
      'src/service/',
      'src/security/',
      'src/foundation/observability/',
      'src/wire/',
    ],
  },
  {
    name: 'observability',
    paths: ['src/foundation/observability/'],
    mayImport: [...FOUNDATION, INSTRUMENTS, 'src/foundation/settings/hidden_credentials.ts'],
    packages: ['pino'],
  },
  {
    name: 'opentelemetry',
    // otel.ts loads the package, and otel_tracer.ts receives its API as an argument.
    paths: ['src/otel.ts', 'src/foundation/observability/tracing/otel_tracer.ts'],
    mayImport: [
      'src/foundation/observability/tracing/',
      'src/client/requests/known_options.ts',
      'src/foundation/ports.ts',
      'src/foundation/real_ports.ts',
      'src/foundation/version.ts',
    ],
    packages: ['@opentelemetry/api'],
  },
  {
    name: 'node',
    paths: ['src/node/'],
    mayImport: [
      ...FOUNDATION,
      'src/raft/',
      'src/kv/',
      'src/storage/',
      'src/wire/',
      'src/service/',
      'src/foundation/observability/',
      'src/security/',
      'transports/transport.ts',
    ],
    packages: ['zod'],
  },
  {
    name: 'transports',
    paths: ['transports/'],
    mayImport: [
      ...FOUNDATION,
      'src/wire/',
      'src/security/',
      'src/foundation/nats/',
      'src/security/tls/',
      'src/security/certificates/names.ts',
      'src/security/certificates/x509.ts',
      INSTRUMENTS,
    ],
    mayImportTypes: ['src/raft/types.ts', 'src/foundation/streams/byte_stream.ts'],
  },
  {
    name: 'service',
    paths: ['src/service/'],
    mayImport: [...FOUNDATION, 'src/kv/', 'src/wire/', 'src/service/identity.ts'],
    mayImportTypes: ['src/raft/types.ts', 'src/security/', 'src/foundation/observability/tracing/'],
  },
  {
    name: 'recipes',
    paths: ['src/client/recipes/'],
    mayImport: [...FOUNDATION, 'src/wire/', KEYSPACE],
    mayImportTypes: ['src/kv/', ...MESSAGES],
  },
  {
    name: 'api',
    paths: ['src/api/'],
    mayImport: [
      ...FOUNDATION,
      ...BYTE_STREAMS,
      'src/foundation/nats/',
      'src/service/',
      'src/node/',
      'src/client/recipes/',
      'src/wire/',
      'src/security/',
      'src/foundation/observability/',
      KEYSPACE,
      // JSON bodies express the same requests as the client API, so they share its validation and command
      // building.
      'src/client/increment.ts',
      'src/client/plain_view.ts',
      'src/client/stored_value.ts',
      'src/client/requests/key_range.ts',
      'src/client/requests/known_options.ts',
      'src/client/locks/lease_keeper.ts',
      'src/client/requests/operations.ts',
      'src/client/requests/tuples.ts',
      'src/client/requests/txn_form.ts',
      'src/client/requests/vocabulary.ts',
      // The routes for users and queues run the client's own code in the caller's name.
      'src/client/auth_admin.ts',
      'src/client/store.ts',
      'src/client/channel_wrappers.ts',
      'src/client/requests/call_options.ts',
      'src/client/internals.ts',
      ...COLLECTION_RULES,
      'src/layers/delete_prefix.ts',
      'src/layers/queue.ts',
      'src/layers/queue/enqueue.ts',
      'src/layers/queue/link.ts',
      'src/layers/queue/next_jobs.ts',
      'src/layers/queue/reads.ts',
      'src/layers/queue/schedules.ts',
      'src/storage/process_memory.ts',
    ],
    mayImportTypes: ['src/kv/', 'src/client/types/'],
    packages: ['zod'],
  },
  {
    name: 'client',
    paths: ['src/client/'],
    mayImport: [
      ...FOUNDATION,
      ...BYTE_STREAMS,
      'src/client/recipes/',
      'src/service/calls.ts',
      'src/kv/model/counters.ts',
      'src/kv/ranges/range_collector.ts',
      'src/wire/',
      KEYSPACE,
    ],
    mayImportTypes: [
      'src/kv/',
      'src/service/',
      'src/foundation/nats/',
      'src/security/tls/tls_options.ts',
      'src/foundation/observability/tracing/',
    ],
  },
  {
    name: 'layers',
    paths: ['src/layers/'],
    mayImport: [
      ...FOUNDATION,
      'src/client/',
      'src/wire/queue/',
      'src/wire/bytes/json_outline.ts',
      'src/wire/commands/operation_codec.ts',
      'src/wire/commands/selection_codec.ts',
      KEYSPACE,
    ],
    mayImportTypes: ['src/kv/model/command.ts', ...MESSAGES],
  },
  {
    name: 'adapters',
    paths: ['src/layers/adapters/'],
    mayImport: [...FOUNDATION, 'src/client/', 'src/layers/', KEYSPACE],
    mayImportTypes: MESSAGES,
    packages: ['abstract-level', 'express-session'],
  },
  {
    name: 'threads',
    paths: ['src/readers.ts', 'src/embedded/threads/'],
    mayImport: [
      ...FOUNDATION,
      'src/foundation/real_ports.ts',
      'src/storage/',
      'src/wire/',
      'src/client/',
      'src/service/identity.ts',
      KEYSPACE,
    ],
    mayImportTypes: ['src/kv/', 'src/service/'],
  },
  {
    name: 'transfer',
    paths: ['src/transfer/'],
    mayImport: [
      ...FOUNDATION,
      'src/client/',
      'src/kv/model/limits.ts',
      'src/wire/queue/job_keys.ts',
      ...COLLECTION_RULES,
      'src/foundation/observability/text_lines.ts',
    ],
    packages: ['csv-parse', 'ioredis'],
  },
  {
    name: 'backup',
    paths: ['src/backup/'],
    mayImport: [
      ...FOUNDATION,
      'src/raft/types.ts',
      'src/storage/',
      'src/wire/',
      // Defines the state in a snapshot's header.
      'src/node/node_state.ts',
      ...COLLECTION_RULES,
      'src/client/',
      'src/client/recipes/lock_queue.ts',
    ],
    mayImportTypes: ['src/foundation/observability/'],
    packages: ['aws4fetch', 'zod'],
  },
  {
    name: 'etcd import',
    paths: ['src/transfer/etcd/'],
    mayImport: [
      ...FOUNDATION,
      'src/kv/',
      'src/wire/',
      'src/api/etcd/',
      'src/api/http2/byte_output.ts',
      'src/storage/snapshot/portable_file.ts',
      'src/storage/snapshot/snapshot_reader.ts',
      'src/security/bcrypt.ts',
      'src/client/internals.ts',
    ],
    mayImportTypes: ['src/storage/disk/disk.ts', 'src/client/types/'],
  },
  {
    name: 'replica',
    paths: ['src/embedded/replica/'],
    mayImport: [
      ...FOUNDATION,
      'src/raft/types.ts',
      'src/kv/',
      'src/storage/',
      'src/wire/',
      'src/node/',
      'src/client/',
    ],
    mayImportTypes: ['src/foundation/observability/', 'src/service/'],
    packages: ['zod'],
  },
  // Runs in a browser, and knows the store only through REST.
  {
    name: 'console',
    paths: ['src/console/'],
    mayImport: [
      'src/client/requests/tuples.ts',
      'src/client/requests/tuple_syntax.ts',
      'src/client/plain_view.ts',
      'src/client/stored_value.ts',
      'src/layers/collections/registered.ts',
    ],
    packages: ['preact'],
  },
  {
    name: 'sim checkers',
    paths: ['src/sim/history/'],
    // The checkers need the store clock's maximum rate to verify TTLs.
    mayImport: ['src/foundation/errors.ts', 'src/node/replication/store_clock.ts'],
    pure: true,
  },
  {
    name: 'composition roots',
    paths: [
      'src/index.ts',
      'src/client.ts',
      'src/client/connect.ts',
      'src/foundation/close_on_exit.ts',
      'src/lazy_entries.ts',
      'src/embedded/',
      'src/embedded/replica/open_replica.ts',
      'src/embedded/replica/replica_channel.ts',
      'src/embedded/replica/replica_options.ts',
      'src/embedded/threads/store_readers.ts',
      'src/server/',
      'src/cli/',
      'src/sim.ts',
      'src/sim/',
    ],
    mayImport: 'everything',
    packages: 'everything',
  },
  { name: 'dashboards', paths: ['deploy/'], mayImport: [] },
  { name: 'reference', paths: ['scripts/reference/'], mayImport: 'everything', packages: ['commander'] },
  { name: 'build', paths: ['scripts/'], mayImport: [], packages: ['assemblyscript', 'esbuild'] },
  { name: 'tests', paths: ['test/'], mayImport: 'everything', packages: 'everything' },
  { name: 'benchmarks', paths: ['bench/'], mayImport: 'everything', packages: 'everything' },
];

function matchLength(path: string, pattern: string): number {
  const matches = pattern.endsWith('/') ? path.startsWith(pattern) : path === pattern;
  return matches ? pattern.length : 0;
}

/** Returns the module of a file, or undefined if no row matches. */
export function moduleOf(path: string): Module | undefined {
  let best: Module | undefined;
  let bestLength = 0;
  for (const module of MODULES) {
    for (const pattern of module.paths) {
      const length = matchLength(path, pattern);
      if (length > bestLength) {
        bestLength = length;
        best = module;
      }
    }
  }
  return best;
}

/** Returns the reason why source file `from` may not import `to`, or undefined if the import is allowed. */
export function importProblem(from: string, to: string, typeOnly: boolean): string | undefined {
  const module = moduleOf(from);
  if (module === undefined) return `${from} is in no module: give its folder a row in test/rules/modules.ts`;
  if (module.mayImport === 'everything' || moduleOf(to) === module) return undefined;
  if (module.mayImport.some((pattern) => matchLength(to, pattern) > 0)) return undefined;
  const types = module.mayImportTypes ?? [];
  if (types.some((pattern) => matchLength(to, pattern) > 0)) {
    return typeOnly ? undefined : `${from}: ${module.name} may import ${to} by \`import type\` only`;
  }
  return `${from}: ${module.name} may not import ${to}`;
}

export const packageOf = (specifier: string): string =>
  specifier.split('/', specifier.startsWith('@') ? 2 : 1).join('/');

/**
 * Returns the reason why `from` may not import an npm package or `node:` module, or undefined if the import
 * is allowed.
 */
export function packageProblem(from: string, specifier: string): string | undefined {
  const module = moduleOf(from);
  if (module === undefined) return `${from} is in no module: give its folder a row in test/rules/modules.ts`;
  if (specifier.startsWith('node:')) {
    return module.pure ? `${from}: ${module.name} is pure and may not import ${specifier}` : undefined;
  }
  if (module.packages === 'everything') return undefined;
  const name = packageOf(specifier);
  return module.packages?.includes(name)
    ? undefined
    : `${from}: ${module.name} may not import package ${name}`;
}
