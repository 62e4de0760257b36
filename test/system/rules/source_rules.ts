/**
 * Source rules that the compiler and the linter do not enforce. Each rule takes one source and returns its
 * violations as `path:line: why`. source_rules.test.ts tests each rule and runs them all over the project.
 */
import { isAmong, isLikeProduct, isProduct, isPure } from './modules.ts';
import { lineAt, type SourceFile } from './source_file.ts';

export const MAX_LINES = 800;

export type Rule = (file: SourceFile) => string[];

function findAll(file: SourceFile, view: string, pattern: RegExp, why: (match: string) => string): string[] {
  return [...view.matchAll(pattern)].map(
    (match) => `${file.path}:${lineAt(view, match.index)}: ${why(match[0].trim())}`,
  );
}

/** Matches globals that involve time, randomness, I/O or asynchrony. Ignores methods of the same name. */
const IMPURE =
  /(?<![.\w$])(?:Date|performance|crypto|setTimeout|setInterval|setImmediate|queueMicrotask|Promise|async|await|process|console|globalThis|fetch|Atomics)\b(?!\s*[?:]\s)|\bMath\.random\b/g;

/** Consensus and the state machine must be pure, synchronous functions of their inputs. */
export const pureFolders: Rule = (file) =>
  isPure(file.path) ? findAll(file, file.code, IMPURE, (name) => `${name} in a pure folder`) : [];

const TIME_AND_RANDOMNESS =
  /\bDate\.now\b|\bnew Date\(\s*\)|\bMath\.random\b|(?<![.\w$])(?:performance|AbortSignal)\.(?:now|timeout|timeOrigin)\b|(?<![.\w$])(?:setTimeout|setInterval|setImmediate|queueMicrotask|randomBytes|randomInt|randomUUID|getRandomValues)\s*\(/g;

/** The process, threads, the garbage collector and the locale. */
const ENVIRONMENT =
  /(?<![.\w$])process\.(?:nextTick|hrtime|memoryUsage|cpuUsage|resourceUsage|uptime|env|on|once|emit|exit|version|versions|platform|arch)\b|\bnew (?:Worker|MessageChannel|WeakRef|FinalizationRegistry)\b|\bAtomics\.(?:wait|waitAsync)\b|\b(?:localeCompare|toLocale\w+)\s*\(|(?<![.\w$])Intl\b/g;

/** For loading WebAssembly, for hashing, and for the contexts of handlers. */
const HARMLESS_MODULES = new Set([
  'node:buffer',
  'node:zlib',
  'node:fs',
  'node:path',
  'node:url',
  'node:crypto',
  'node:async_hooks',
]);

/** These implement the ports, hand the real ones to other code, or run in a browser. */
const WITHOUT_PORTS = [
  'src/cli/',
  'src/client/connect.ts',
  'src/console/',
  'src/embedded/embedded_backup.ts',
  'src/embedded/embedded_node.ts',
  'src/embedded/open.ts',
  'src/embedded/open_alone.ts',
  'src/embedded/open_read_only.ts',
  'src/embedded/processes/',
  'src/embedded/replica/open_replica.ts',
  'src/embedded/store_view.ts',
  'src/foundation/process/close_on_exit.ts',
  'src/foundation/observability/pino_logger.ts',
  'src/foundation/real_ports.ts',
  'src/index.ts',
  'src/otel.ts',
  'src/server/metrics/process_metrics.ts',
  'src/server/probes.ts',
  'src/server/restore_snapshot.ts',
  'src/server/security/client_tls.ts',
  'src/server/start_server.ts',
  'src/server/testing/',
  'src/sim/core/scheduler.ts',
  'src/storage/disk/directory_lock.ts',
  'src/storage/disk/node_disk.ts',
  'src/storage/disk/read_only_disk.ts',
  'test/sim/harness/main.ts',
  'test/sim/harness/run_many.ts',
];

/** These need threads, sockets or other processes, so the simulator never runs them. */
const NOT_SIMULATED = [
  'src/api/http/http1.ts',
  'src/backup/',
  'src/embedded/threads/',
  'src/foundation/nats/nats_bus.ts',
  'src/foundation/nats/nats_connection.ts',
  'src/foundation/process/process_usage.ts',
  'src/foundation/streams/free_port.ts',
  'src/foundation/streams/held_ports.ts',
  'src/foundation/streams/net_streams.ts',
  'src/foundation/streams/own_reads.ts',
  'src/readers.ts',
  'src/security/bcrypt.ts',
  'src/security/bcrypt_worker.ts',
  'src/security/jwt/',
  'src/security/tls/',
  'src/storage/disk/node_retries.ts',
  'src/storage/memory_limit.ts',
  'src/storage/process_memory.ts',
  'src/storage/rocksdb/',
  'src/storage/tables/jobs/job_worker.ts',
  'src/storage/tables/jobs/thread_output.ts',
  'src/storage/tables/jobs/worker_runner.ts',
  // It waits only for a reader thread.
  'src/storage/tables/lookup/shared_descriptor.ts',
  'src/transfer/etcd/etcd_client.ts',
  'src/transfer/etcd/live_import.ts',
  'src/transfer/files/text_input.ts',
  'transports/',
];

/**
 * Product code takes time and randomness from ports, so that tests can replace them. Simulated code reaches
 * no other part of its environment either, so that a seed always gives the same run.
 */
export const portsOnly: Rule = (file) => {
  const { path, code, imports } = file;
  if (!isLikeProduct(path) || isAmong(path, WITHOUT_PORTS)) return [];
  const why = (name: string): string => `${name}: take it from a port (src/foundation/ports.ts)`;
  const problems = findAll(file, code, TIME_AND_RANDOMNESS, why);
  if (isAmong(path, NOT_SIMULATED)) return problems;
  const modules = imports.filter(
    ({ specifier, typeOnly }) =>
      !typeOnly &&
      (specifier.startsWith('node:')
        ? !HARMLESS_MODULES.has(specifier)
        : specifier.endsWith('/real_ports.ts')),
  );
  return [
    ...problems,
    ...findAll(file, code, ENVIRONMENT, why),
    ...modules.map(({ specifier, line }) => `${path}:${line}: ${why(specifier)}`),
  ];
};

/** Applications tell Kvorum's warnings by their type, so one function emits them all. */
export const oneWayToWarn: Rule = (file) =>
  isProduct(file.path) && file.path !== 'src/foundation/process/warnings.ts'
    ? findAll(
        file,
        file.code,
        /\bprocess\.emitWarning\b/g,
        (name) => `${name}: use src/foundation/process/warnings.ts`,
      )
    : [];

/** What only some places may do, with those places and what to do elsewhere. */
const RESERVED: readonly [pattern: RegExp, places: readonly string[], instead: string][] = [
  [
    /\.spaceLeftBytes\(/g,
    // Of the last two, one runs before the gauge exists, and the other just after it has deleted files.
    [
      'src/storage/',
      'src/sim/',
      'src/node/directory/space_gauge.ts',
      'src/node/replication/fitted_sizes.ts',
      'src/node/replication/snapshot_space.ts',
    ],
    'take the reading in health.facts.space',
  ],
  [
    /\bhealth [!=]== '[A-Z_]+'/g,
    ['src/service/condition.ts', 'src/console/'],
    'read the condition with src/service/condition.ts',
  ],
  [
    /\bimport\b[^;]*\bReplicator\b[^;]*;/g,
    ['src/node/node.ts', 'src/node/maintenance_parts.ts'],
    'list the parts that are needed, with `Uses`',
  ],
  [/\binstanceof Uint8Array\b/g, ['src/foundation/is_object.ts', 'src/console/'], 'use `isBytes`'],
];

/** Keeps one account of a node's condition, and keeps the parts of a node from depending on all of it. */
export const oneAccount: Rule = (file) =>
  RESERVED.flatMap(([pattern, places, instead]) =>
    isProduct(file.path) && !isAmong(file.path, places)
      ? findAll(file, file.text, pattern, (match) => `${match}: ${instead}`)
      : [],
  );

/** The folders whose messages only the command shows. */
const OF_THE_COMMAND = ['src/cli/', 'src/sim/', 'src/console/', 'src/transfer/', 'src/node/offline/'];
const ARCHIVE_READERS = ['archive_health', 'clock_record', 'archive/restore_plan'];
/** A flag of a whole command, of `spelled`, or of Node and other programs. */
const MAY_NAME_A_FLAG =
  /kvorum [a-z-]|spelled\(|\$\{command\}|Node with|aws configure|npm install|input-type/;

/** A program that gets an error can set options, and no flags. */
export const optionsNotFlags: Rule = ({ path, text }) => {
  const exempt = [
    ...OF_THE_COMMAND,
    'src/kv/imports.ts',
    ...ARCHIVE_READERS.map((one) => `src/backup/${one}.ts`),
  ];
  if (!isProduct(path) || isAmong(path, exempt)) return [];
  return text.split('\n').flatMap((line, at) => {
    const isText = !/^\s*(\*|\/[/*])/.test(line) && /['"`](.*[ (])?--(?!this)[a-z]{2}/.test(line);
    return isText && !MAY_NAME_A_FLAG.test(line)
      ? [`${path}:${at + 1}: a flag in a message: use \`spelled\``]
      : [];
  });
};

/** `Object(x)` has the type `any`, so nothing checks what is read from it. */
export const noObjectCast: Rule = (file) =>
  isLikeProduct(file.path)
    ? findAll(
        file,
        file.code,
        /(?<![.\w$])Object\(/g,
        () => '`Object(x)` gives the type up: use src/foundation/is_object.ts',
      )
    : [];

const ANY_TYPE = /(?:(?::|\bas\b|<|\|)\s*any\b(?=\s*(?:[;,)=[\]>|&{]|$)))|,\s*any\s*>/gm;

/** Forbids `any`, but for the buffer of `Bytes`, and directives that suppress type errors. */
export const noAny: Rule = (file) => [
  ...findAll(file, file.code, ANY_TYPE, () => '`any` gives the type up').slice(
    file.path === 'src/client/types/store_types.ts' ? 1 : 0,
  ),
  ...findAll(
    file,
    file.commentedCode,
    /@ts-(?:ignore|expect-error|nocheck)\b/g,
    (name) => `${name} hides an error`,
  ),
];

const IMPORT_STATEMENT = /\bimport\b[^;]*;/g;
const RE_EXPORT = /\bexport\s+(?:type\s+)?(?:\*[^;]*|\{[^}]*\}[^;]*);/g;
const BUILT_IN = /\bfrom\s*'node:/;

/** The package's entry points. */
const ENTRY_POINTS = new Set([
  'src/index.ts',
  'src/client.ts',
  'src/otel.ts',
  'src/sim.ts',
  'src/transports.ts',
  'assembly/index.ts',
]);

/** Forbids barrel files, except for the package's entry points. Import from the declaring file instead. */
export const noBarrel: Rule = (file) => {
  if (ENTRY_POINTS.has(file.path)) return [];
  const problems = findAll(file, file.code, /\bexport\s+(?:type\s+)?\*/g, () => '`export *` makes a barrel');
  const rest = file.code.replace(IMPORT_STATEMENT, '').replace(RE_EXPORT, '');
  const exportsSomething = /\bexport\b/.test(file.code);
  // A file may re-export a Node built-in under the project's name for it.
  if (exportsSomething && rest.trim() === '' && !BUILT_IN.test(file.text))
    problems.push(`${file.path}:1: nothing but re-exports`);
  if (/(?:^|\/)index\.ts$/.test(file.path)) problems.push(`${file.path}:1: a folder has no index`);
  return problems;
};

/** Limits product files to `MAX_LINES` lines, to keep them readable. */
export const lineLimit: Rule = (file) => {
  if (!isLikeProduct(file.path) && !file.path.startsWith('assembly/')) return [];
  const lines = file.text.split('\n').length - (file.text.endsWith('\n') ? 1 : 0);
  return lines > MAX_LINES ? [`${file.path}:${lines}: ${lines} lines, allowed: ${MAX_LINES}`] : [];
};

/** The formatter's `lineWidth`. It does not wrap comments itself. */
export const LINE_WIDTH = 110;

/** Comment lines fit the formatter's width. A linter directive cannot be wrapped. */
export const commentWidth: Rule = (file) => {
  const code = file.code.split('\n');
  return file.commentedCode
    .split('\n')
    .flatMap((line, at) =>
      line.length > LINE_WIDTH && line !== code[at] && !line.includes('// biome-ignore')
        ? [`${file.path}:${at + 1}: a comment of ${line.length} columns, allowed: ${LINE_WIDTH}`]
        : [],
    );
};

/** Every file must open with a comment on its purpose and invariants. */
export const opensWithComment: Rule = (file) =>
  /^(?:#![^\n]*\n)?\s*\/[/*]/.test(file.text) ? [] : [`${file.path}:1: does not open with a comment`];

const VAGUE_WORDS = new Set(
  'util utils common commons helper helpers manager managers handler handlers processor processors misc stuff'.split(
    ' ',
  ),
);

/** File names must be lower_case and free of vague words. */
export const fileNames: Rule = (file) => {
  const words = file.path.split(/[/_.-]/);
  const problems = words
    .filter((word) => VAGUE_WORDS.has(word))
    .map((word) => `${file.path}:1: "${word}" names nothing`);
  const name = file.path.slice(file.path.lastIndexOf('/') + 1);
  if (!/^[a-z0-9_]+(?:\.slow)?(?:\.test)?\.tsx?$/.test(name))
    problems.push(`${file.path}:1: names are lower_case.ts`);
  return problems;
};

const EMPTY_CATCH = /\bcatch\s*(?:\([^)]*\)\s*)?\{\s*\}/g;
const SWALLOWED_REJECTION =
  /\.catch\(\s*(?:\(\s*\w*\s*\)|\w+)\s*=>\s*(?:\{\s*\}|undefined|null|void 0)\s*\)/g;

/**
 * A swallowed error needs a comment with the reason, either in the empty block or above the line that ignores
 * the rejection.
 */
export const noSilentCatch: Rule = (file) => {
  const problems = findAll(file, file.commentedCode, EMPTY_CATCH, () => 'empty catch');
  if (!isLikeProduct(file.path)) return problems;
  const lines = file.text.split('\n');
  for (const match of file.commentedCode.matchAll(SWALLOWED_REJECTION)) {
    const line = lineAt(file.text, match.index);
    const near = lines.slice(Math.max(0, line - 2), line).join('\n');
    if (!/\/\/|\*\//.test(near)) problems.push(`${file.path}:${line}: rejection swallowed without a word`);
  }
  return problems;
};

/** Forbids `.skip` and `.only`, which silently disable tests. */
export const noHiddenTests: Rule = (file) =>
  file.path.startsWith('test/')
    ? findAll(file, file.code, /\btest\.(?:only|skip)\b/g, (name) => `${name} leaves tests out`)
    : [];

/** Rules for TypeScript folders. */
export const SOURCE_RULES: readonly Rule[] = [
  pureFolders,
  portsOnly,
  oneWayToWarn,
  oneAccount,
  optionsNotFlags,
  noAny,
  noObjectCast,
  noBarrel,
  lineLimit,
  commentWidth,
  opensWithComment,
  fileNames,
  noSilentCatch,
  noHiddenTests,
];

/** Rules for assembly/. AssemblyScript has no `any` or `catch`. */
export const ASSEMBLY_RULES: readonly Rule[] = [lineLimit, commentWidth, opensWithComment, fileNames];
