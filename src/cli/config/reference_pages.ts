/**
 * Generates docs/reference/configuration.md from the config schema, and docs/reference/errors.md from the
 * error codes and their guide. `npm run docs` writes the pages, and a test checks that they are current.
 */

import { ERROR_CODES, type ErrorCode } from '../../foundation/errors.ts';
import { formatAmount } from '../../foundation/settings/amounts.ts';
import { ERROR_GUIDE } from '../terminal/error_advice.ts';
import { type KnownSetting, knownSettings } from './known_settings.ts';

const SETTINGS_INTRODUCTION = `# Configuration

Settings of a server come from three places.
Options of \`kvorum serve\` override environment variables, which override the file, which overrides the defaults.

- **A file**: \`kvorum serve --config kvorum.yaml\` (or \`KVORUM_CONFIG\`), as JSON or YAML.
  JSON may have comments and trailing commas.
- **The environment**: \`server.clientListen\` is \`KVORUM_SERVER_CLIENT_LISTEN\`.
  An empty variable counts as unset, and a misspelt setting is an error.
- **Options**: \`kvorum serve --help\` lists them.
  \`--certs-dir\` fills in the settings of [TLS](../security/tls.md) from a folder of \`kvorum certs\`.
  \`--data\`, \`--id\`, \`--cluster\`, \`--join\` and \`--join-file\` can be given as \`KVORUM_DATA\`, \`KVORUM_ID\`, \`KVORUM_CLUSTER\`, \`KVORUM_JOIN\` and \`KVORUM_JOIN_FILE\`, too.
- **In a program**: \`open({ path, config: { node: { historyHours: 24 }, storage: { memoryBytes: '512MB' } } })\`.

Sizes take units (\`64MB\`, \`64MiB\` and \`64M\` are all 64 × 1,024 × 1,024 bytes).
Durations whose names end in \`Ms\` also take units (\`500ms\`, \`5s\`, \`10m\`, \`2h\`, \`7d\`; a bare number is milliseconds).
Some default sizes are lower on a machine with [little memory](../operations/memory.md#the-budget), and on a [small disk](../internals/decisions/0019_space_for_reclaiming.md) the store uses smaller files than configured.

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

export function settingsPage(): string {
  const rest = new Map(knownSettings().map((setting) => [`${setting.section}.${setting.name}`, setting]));
  const table = (paths: readonly string[]): string => {
    const rows = paths.map((path) => rowOf(path, rest.get(path)!));
    for (const path of paths) rest.delete(path);
    return markdownTable([['setting', 'default', 'allowed', 'what it does'], ...rows]);
  };
  const taught = Object.entries(TAUGHT).map(([title, paths]) => `## ${title}\n\n${table(paths.split(' '))}`);
  return `${SETTINGS_INTRODUCTION}${[...taught, TUNING_INTRODUCTION, table([...rest.keys()])].join('\n\n')}\n`;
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
