/**
 * Generates docs/reference/configuration.md from the config schema, and docs/reference/errors.md from the
 * error codes and their guide. `npm run docs` writes the pages, and a test checks that they are current.
 */

import { ERROR_CODES, type ErrorCode } from '../../foundation/errors.ts';
import { formatAmount } from '../../foundation/settings/amounts.ts';
import { ERROR_GUIDE } from '../terminal/error_advice.ts';
import { type KnownSetting, knownSettings } from './known_settings.ts';

const SETTINGS_INTRODUCTION = `# Configuration

A server takes its settings from a file, the environment and its options.
Options of \`kvorum serve\` override environment variables, which override the file, which overrides the defaults.

- **A file**: \`kvorum serve --config kvorum.yaml\` (or \`KVORUM_CONFIG\`), as JSON or YAML.
  JSON may have comments and trailing commas.
- **The environment**: \`server.clientListen\` is \`KVORUM_SERVER_CLIENT_LISTEN\`.
  An empty variable counts as unset, and a misspelt setting is an error.
- **Options**: \`kvorum serve --help\` lists them.
  \`--certs-dir\` fills in the settings of [TLS](../operations/security.md) from a folder of \`kvorum certs\`.
  \`--data\`, \`--id\`, \`--cluster\`, \`--join\` and \`--join-file\` can be given as \`KVORUM_DATA\`, \`KVORUM_ID\`, \`KVORUM_CLUSTER\`, \`KVORUM_JOIN\` and \`KVORUM_JOIN_FILE\`, too.
- **In a program**: \`open({ path, config: { node: { historyHours: 24 }, storage: { memoryBytes: '512MB' } } })\`.

Sizes take units (\`64MB\`, \`64MiB\` and \`64M\` are all 64 × 1,024 × 1,024 bytes).
Durations whose names end in \`Ms\` also take units (\`500ms\`, \`5s\`, \`10m\`, \`2h\`, \`7d\`; a bare number is milliseconds).
Some default sizes are lower on a machine with [little memory](#the-memory-budget), and on a small disk the store uses smaller files than configured.

\`\`\`yaml
# kvorum.yaml
server:
  clientListen: 0.0.0.0:7400
node:
  historyHours: 24
storage:
  memoryBytes: 512MB
\`\`\`

\`\`\`sh
kvorum config check kvorum.yaml             # an error names the line
kvorum config print --config kvorum.yaml    # the effective settings and their sources
\`\`\`

`;

/** The settings that an operator needs, by task. */
const TAUGHT: Readonly<Record<string, string>> = {
  Addresses:
    'server.clientListen server.clientAdvertise server.peerListen server.peerAdvertise server.etcdListen probes.listen',
  'Data and memory':
    'storage.durability storage.memoryBytes storage.compression node.historyRevisions node.historyHours node.historyBytes',
  'The cluster': 'node.requestTimeoutMs membership.priority membership.replaceAfterMs probes.drainMs',
  Certificates:
    'tls.certFile tls.keyFile tls.trustedCaFile tls.mode peerTls.certFile peerTls.keyFile peerTls.trustedCaFile peerTls.mode',
  Access:
    'server.insecure server.console server.allowedOrigins server.allowedHosts auth.token auth.jwks auth.issuer auth.audience rates.userRequestsPerSecond',
  NATS: 'nats.servers nats.cluster nats.credentialsFile',
  Logs: 'node.logLevel log.format audit.directory audit.signKeyFile',
};

const TUNING_INTRODUCTION = `## Tuning

Leave these at their defaults, unless an error, a measurement or a page of this manual names one.`;

const SETTINGS_NOTES = `## The memory budget

A store divides \`storage.memoryBytes\` among these parts ([how much to give it](../operations/deploy.md#memory)).
An override changes only its own part, so it can take the store beyond its budget.

| part, in MiB                          | under a limit of 384 | of 512 | of 2,048 | override                                        |
| ------------------------------------- | -------------------- | ------ | -------- | ----------------------------------------------- |
| **budget**                            | 128                  | 192    | 960      | \`storage.memoryBytes\`                           |
| memtables, one and four spares        | 5 × 5                | 5 × 6  | 5 × 16   | \`storage.memtableSizeBytes\`                     |
| block cache, with filters and indexes | 8                    | 43     | 462      | \`storage.blockCacheBytes\`                       |
| of that, record cache                 | 4                    | 21     | 231      | half of \`storage.blockCacheBytes\`, on top of it |
| version cache                         | 1                    | 5.4    | 58       | an eighth of \`storage.blockCacheBytes\`          |
| log cache                             | 5                    | 7      | 32       | \`storage.logCacheBytes\`                         |
| records read ahead for one log entry  | 6                    | 10     | 64       |                                                 |
| responses                             | 18                   | 24     | 96       | \`server.maxQueuedBytes\`                         |
| requests                              | 64                   | 72     | 168      | pending writes and twice \`server.maxFrameBytes\` |
| of those, pending writes              | 24                   | 32     | 128      | \`node.maxPendingBytes\`                          |
| of those, uncommitted writes          | 12                   | 16     | 64       | \`raft.maxUncommittedBytes\`                      |

- A budget above the memory limit causes a warning.
- A server always admits one request of the maximum size, so it may exceed a budget of less than 128 MiB.
- The block cache grows only as blocks are read, and by default not under memory pressure; the version numbers of overwritten keys take up to an eighth more.
- Writes also wait while the stored values that earlier ones rewrite or return take a quarter of \`node.maxPendingBytes\`.
- Snapshots that clients download may take three eighths of the budget on top of it.
- Allow about 2 MiB beside the budget for each open store, and the size of the largest value that it reads from disk.
- With cgroup v2, a container cannot see a limit outside its namespace, so give it its own limit or set the budget.
- If only a parent control group has the limit, start a program that embeds a store with \`--max-old-space-size\` at half of it.
- Node's \`--max-semi-space-size=8\` lowers the peak of such a program, as it does [for a server](../operations/deploy.md#memory).

## From RocksDB to the built-in tables

\`storage.tree: 'rocksdb'\` needs a native package of 44 MB: \`npm install --ignore-scripts level-rocksdb@5\`, where the flag keeps npm from compiling RocksDB.
Kvorum looks for it from its own files and from the main script, and in \`NODE_PATH\`.
A directory that has the built-in tables keeps them.

If the package is missing or crashes while loading, a node converts its directory once, with a warning.
Keep the setting for that start, and remove it afterwards.
A load that fails for lack of time, memory or descriptors converts nothing, and opening fails with \`TREE_UNAVAILABLE\`.

- The disk needs space for a second copy of the data, uncompressed unless \`storage.compression\` is \`lz4\`.
- The store serves nothing meanwhile, so allow for that in a startup probe: 430 MB took 22 s on a two-core virtual machine.
- An interrupted conversion begins again, and damaged files fail it with \`CORRUPT\` and stay unchanged.
- Convert a cluster one member at a time; members with different trees work together, and a replica downloads a new copy.
- A command with \`--data\` converts too, except \`check\`, so use the \`kvorum\` of the project that has the package.
- To get RocksDB back, restore a snapshot with \`kvorum restore --tree rocksdb\`.`;

export function settingsPage(): string {
  const rest = new Map(knownSettings().map((setting) => [`${setting.section}.${setting.name}`, setting]));
  const table = (paths: readonly string[]): string => {
    const rows = paths.map((path) => rowOf(path, rest.get(path)!));
    for (const path of paths) rest.delete(path);
    return markdownTable([['setting', 'default', 'allowed', 'what it does'], ...rows]);
  };
  const taught = Object.entries(TAUGHT).map(([title, paths]) => `## ${title}\n\n${table(paths.split(' '))}`);
  const sections = [...taught, TUNING_INTRODUCTION, table([...rest.keys()]), SETTINGS_NOTES];
  return `${SETTINGS_INTRODUCTION}${sections.join('\n\n')}\n`;
}

function rowOf(path: string, setting: KnownSetting): string[] {
  const { name, defaultValue, effect } = setting;
  const defaultText =
    typeof defaultValue === 'number' ? formatAmount(name, defaultValue) : String(defaultValue ?? '') || '-';
  return [`\`${path}\``, defaultText, allowedValuesText(setting), effect];
}

function allowedValuesText({ name, min, max, enumValues, isNumber, isBoolean }: KnownSetting): string {
  if (isBoolean) return '`true`, `false`';
  if (enumValues !== undefined) return enumValues.map((word) => `\`${word}\``).join(', ');
  if (!isNumber) return /(?:Listen|Advertise)$/.test(name) ? 'HOST:PORT' : 'text';
  const from = formatAmount(name, min ?? 0);
  return max === undefined || max === Number.MAX_SAFE_INTEGER
    ? `from ${from}`
    : `${from} to ${formatAmount(name, max)}`;
}

const ERRORS_INTRODUCTION = `# Errors

A call fails with a \`KvError\`, unless your own function has thrown, as in a transaction.
Branch on its fields, never on its message.

- \`code\` says what happened, and never changes its meaning.
- \`retryable\`: the same call may succeed later without intervention.
  The client has already retried until the call's timeout.
- \`maybeApplied\`: the write may still have taken effect, so [repeat it only if that is safe](../guide/errors_and_retries.md#when-to-retry-yourself).
- \`details\` holds machine-readable context, such as a file, an offset or a limit.
- \`cause\` is the underlying error.

In the table, "unsure" marks codes for which the outcome of a write is unknown.
Any other error may have \`maybeApplied\` too, when an earlier attempt of the same call got no response.

`;

export function errorsPage(): string {
  const codes = Object.keys(ERROR_CODES) as ErrorCode[];
  const rows = codes.sort().map((code) => {
    const { means, help = '', unsure } = ERROR_GUIDE[code];
    const retryable = ERROR_CODES[code][1] ? 'yes' : '';
    return [`\`${code}\``, retryable, unsure ? 'unsure' : '', means, help];
  });
  const heading = ['code', 'retryable', 'applied?', 'what it means', 'what to do'];
  return `${ERRORS_INTRODUCTION}${markdownTable([heading, ...rows])}\n`;
}

/** Aligns the columns as the project's formatter does. */
export function markdownTable(rows: readonly (readonly string[])[]): string {
  const [heading = []] = rows;
  const widths = heading.map((_, at) => Math.max(3, ...rows.map((row) => (row[at] ?? '').length)));
  const lineOf = (cells: readonly string[]): string =>
    `| ${widths.map((width, at) => (cells[at] ?? '').padEnd(width)).join(' | ')} |`;
  const rule = lineOf(widths.map((width) => '-'.repeat(width)));
  return [lineOf(heading), rule, ...rows.slice(1).map(lineOf)].join('\n');
}
