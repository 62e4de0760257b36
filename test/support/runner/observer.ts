/**
 * Writes down what a test's processes read and start, so that the runner knows what a pass depends on. It is
 * preloaded into the test's process, and passes itself on to every Node process and thread that starts there.
 *
 *     trace := (JSON of [kind, text] "\n")*
 *
 * Invariants:
 * - A line is written before the call that it describes, so a killed process loses none.
 * - What cannot be followed writes an `unknown` line, and a line that cannot be written deletes the trace.
 * - The preload removes itself from NODE_OPTIONS, so programs see the environment that they were given.
 */
import { inputsOfProgram } from './other_programs.ts';

// An import of a built-in module reads every export, which loads much that the program may never need.
const fs = process.getBuiltinModule('node:fs');
const paths = process.getBuiltinModule('node:path');
const modules = process.getBuiltinModule('node:module');
const processes = process.getBuiltinModule('node:child_process');
const threads = process.getBuiltinModule('node:worker_threads');
const { fileURLToPath } = process.getBuiltinModule('node:url');
/** Tests replace these too. */
const { openSync, writeSync, closeSync, unlinkSync, existsSync } = fs;
const realPath = fs.realpathSync.native;
const { apply, construct } = Reflect;

/** What is at a path, a directory's names, all names below it, or all names and contents below it. */
export type ReadKind = 'file' | 'list' | 'names' | 'tree';
export type TraceLine = readonly [kind: ReadKind | 'absent' | 'unknown', text: string];

export interface Observation {
  readonly trace: string;
  /** The module that starts this observation, and the word of NODE_OPTIONS that loads it. */
  readonly preload: string;
  readonly flag: string;
  /** Paths below these are inputs, even in a scratch directory. */
  readonly roots: readonly string[];
  /** What lies below these is the test's own work, or no file. */
  readonly scratch: readonly string[];
}

/** A global that is true once this thread has written an `unknown` line. */
export const HAS_UNKNOWN = Symbol.for('kvorum.tests.hasUnknownInput');

/** Each takes a path first. Writes count too, because they can fail on what is there. */
const FILE_CALLS = [
  ...['access', 'exists', 'stat', 'lstat', 'realpath', 'readlink', 'open', 'openAsBlob', 'readFile'],
  ...['copyFile', 'link', 'rename', 'writeFile', 'appendFile', 'mkdir', 'watch', 'watchFile'],
];

export const isBelow = (path: string, folder: string): boolean =>
  path === folder || path.startsWith(`${folder}/`);

type Options = Record<string, unknown>;
const isOptions = (value: unknown): value is Options =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

/** Lets `before` see and change the arguments of each call. A proxy keeps the function's properties. */
function intercept(owner: object, name: string, before: (args: unknown[]) => void): void {
  const original: unknown = Reflect.get(owner, name);
  if (typeof original !== 'function') return;
  const seen = (args: unknown[]): unknown[] => {
    before(args);
    return args;
  };
  const proxy = new Proxy(original, {
    apply: (target, self, args) => apply(target, self, seen(args)),
    construct: (target, args, newTarget) => construct(target, seen(args), newTarget),
  });
  Reflect.set(owner, name, proxy);
}

/** Returns undefined for a descriptor, and for what the call itself rejects. */
function absolutePath(given: unknown): string | undefined {
  try {
    if (given instanceof URL) return fileURLToPath(given);
    if (typeof given === 'string') return paths.resolve(given);
    return given instanceof Uint8Array ? paths.resolve(Buffer.from(given).toString()) : undefined;
  } catch {
    // An invalid URL, or a relative path in a deleted directory.
    return undefined;
  }
}

/** Resolves the links in a path whose end need not exist. */
function withoutLinks(path: string): string {
  try {
    return realPath(path);
  } catch {
    const parent = paths.dirname(path);
    return parent === path ? path : paths.join(withoutLinks(parent), paths.basename(path));
  }
}

class Trace {
  readonly #observation: Observation;
  readonly #written = new Set<string>();

  constructor(observation: Observation) {
    this.#observation = observation;
  }

  read(kind: ReadKind, given: unknown): void {
    const path = absolutePath(given);
    if (path === undefined || path.includes('\0') || /^\/(proc|sys|dev)(\/|$)/.test(path)) return;
    // A scratch directory may hold a link to the project.
    const input = this.#isInput(path) ? path : withoutLinks(path);
    if (this.#isInput(input)) this.#write([existsSync(input) ? kind : 'absent', input]);
  }

  unknown(reason: string): void {
    Reflect.set(globalThis, HAS_UNKNOWN, true);
    this.#write(['unknown', reason]);
  }

  isInProject(path: string): boolean {
    return this.#observation.roots.some((root) => isBelow(path, root));
  }

  #isInput(path: string): boolean {
    return this.isInProject(path) || !this.#observation.scratch.some((folder) => isBelow(path, folder));
  }

  #write(entry: TraceLine): void {
    const text = JSON.stringify(entry);
    if (this.#written.has(text)) return;
    this.#written.add(text);
    const line = Buffer.from(`${text}\n`);
    const { trace } = this.#observation;
    try {
      // Tests count descriptors, so none stays open.
      const fd = openSync(trace, fs.constants.O_WRONLY | fs.constants.O_APPEND);
      const count = writeSync(fd, line);
      closeSync(fd);
      if (count === line.length) return;
    } catch {
      // No descriptor or space is left, or the trace is gone.
    }
    if (existsSync(trace)) unlinkSync(trace);
  }
}

function observeFiles(trace: Trace): void {
  const listed = ([path, options]: unknown[]): void =>
    trace.read(isOptions(options) && options['recursive'] ? 'names' : 'list', path);
  const calls: [string, (args: unknown[]) => void][] = [
    ...FILE_CALLS.map((name): [string, typeof listed] => [name, ([path]) => trace.read('file', path)]),
    ['readdir', listed],
    ['opendir', listed],
    ['cp', ([path]) => trace.read('tree', path)],
    ['glob', () => trace.unknown('calls glob')],
  ];
  for (const [name, before] of calls) {
    intercept(fs, name, before);
    intercept(fs, `${name}Sync`, before);
    intercept(fs.promises, name, before);
  }
  for (const call of [fs.realpath, fs.realpathSync])
    intercept(call, 'native', ([path]) => trace.read('file', path));
  intercept(process, 'dlopen', ([, path]) => trace.read('file', path));
  intercept(process, 'loadEnvFile', ([path]) => trace.read('file', path ?? '.env'));
  intercept(process, 'execve', ([path]) => trace.unknown(`starts ${paths.basename(String(path))}`));
  intercept(modules, 'register', () => trace.unknown('registers a module loader'));
}

/** Returns a copy of the environment in which Node starts with the preload. */
function withPreload(env: object, flag: string): NodeJS.ProcessEnv {
  const copy: NodeJS.ProcessEnv = { ...env };
  // It comes first, so that it sees other preloads.
  return {
    ...copy,
    NODE_OPTIONS: copy['NODE_OPTIONS'] === undefined ? flag : `${flag} ${copy['NODE_OPTIONS']}`,
  };
}

/** Finds a program as the system does, and notes each place where it looks. */
function locate(trace: Trace, file: string, cwd: string, searchPath = '/usr/bin:/bin'): string | undefined {
  for (const folder of file.includes('/') ? [''] : searchPath.split(':')) {
    const path = paths.resolve(cwd, folder, file);
    trace.read('file', path);
    if (existsSync(path)) return path;
  }
  return undefined;
}

/** Notes the inputs of a program that is about to start. Returns whether it takes the preload. */
function noteProgram(trace: Trace, file: string, args: string[], options: Options, env: Options): boolean {
  if (options['shell']) {
    trace.unknown('starts a shell');
    return false;
  }
  const cwd = absolutePath(options['cwd'] ?? '.') ?? '/';
  const program = locate(trace, file, cwd, env['PATH'] === undefined ? undefined : String(env['PATH']));
  if (program === undefined) return false;
  const name = paths.basename(file);
  const isNode = withoutLinks(program) === process.execPath;
  const isRestricted = options['uid'] !== undefined || /-permission\b/.test(`${args} ${env['NODE_OPTIONS']}`);
  const inputs = isNode ? [] : inputsOfProgram(name, args);
  if (inputs === undefined || (isNode && isRestricted)) {
    trace.unknown(`starts ${name}`);
    return false;
  }
  for (const path of inputs) trace.read('file', path);
  // Node itself reads the files of flags such as --env-file, and other programs any that they are given.
  const settings = Object.values(env).map(String);
  for (const word of [...args.flatMap((arg) => arg.split(/[=,@]|file:\/\//)), ...settings]) {
    if (word === '' || !existsSync(paths.resolve(cwd, word))) continue;
    const path = withoutLinks(paths.resolve(cwd, word));
    if (trace.isInProject(path)) trace.read(isNode || settings.includes(word) ? 'file' : 'tree', path);
  }
  return isNode;
}

function observeProcesses(trace: Trace, flag: string): void {
  // All asynchronous ways to start a process end here, with a shell already in `file`.
  intercept(processes.ChildProcess.prototype, 'spawn', ([options]) => {
    if (!isOptions(options)) return;
    const {
      file,
      args = [],
      envPairs = [],
    } = options as { file: string; args?: string[]; envPairs?: string[] };
    const env = Object.fromEntries(envPairs.map((pair) => pair.split(/=(.*)/s)));
    if (noteProgram(trace, file, args.slice(1), options, env))
      options['envPairs'] = Object.entries(withPreload(env, flag)).map((pair) => pair.join('='));
  });
  for (const name of ['spawnSync', 'execFileSync'])
    intercept(processes, name, (call) => {
      const args = Array.isArray(call[1]) ? call[1] : [];
      const options = call.slice(1).find(isOptions) ?? {};
      const env = isOptions(options['env']) ? options['env'] : process.env;
      if (noteProgram(trace, String(call[0]), args.map(String), options, env))
        call.splice(1, 2, args, { ...options, env: withPreload(env, flag) });
    });
  intercept(processes, 'execSync', () => trace.unknown('starts a shell'));
}

function observeThreads(trace: Trace, { flag, preload }: Observation): void {
  intercept(threads, 'Worker', (call) => {
    const options = isOptions(call[1]) ? call[1] : {};
    const { env, execArgv } = options;
    // A thread inherits the preload only if it has neither flags nor an environment of its own.
    if (Array.isArray(execArgv)) call[1] = { ...options, execArgv: [`--require=${preload}`, ...execArgv] };
    else if (isOptions(env)) call[1] = { ...options, env: withPreload(env, flag) };
    else if (env !== undefined) trace.unknown('starts a thread with a shared environment');
  });
}

export function observe(observation: Observation): void {
  const { flag } = observation;
  const given = process.env['NODE_OPTIONS'];
  if (given === flag) delete process.env['NODE_OPTIONS'];
  else if (given !== undefined) process.env['NODE_OPTIONS'] = given.replace(`${flag} `, '');
  const trace = new Trace(observation);
  observeFiles(trace);
  observeProcesses(trace, flag);
  observeThreads(trace, observation);
  modules.syncBuiltinESMExports();
}
