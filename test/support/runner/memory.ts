/**
 * Remembers which test files have passed, so that a file runs again only when something that it depends on
 * has changed (docs/internals/testing.md). A pass is found by a key, which is what is known before a run. It
 * holds while the inputs that its processes were seen to read are the same.
 *
 * A pass depends on:
 * - the content of every file that was read, the absence of those that were looked for, and the names in each
 *   listed directory; for a quick file, also on what the files before it in its process have read
 * - npm's list of installed packages, and the runner's own modules
 * - each other program's executable, its place on the PATH, and the project's files that its arguments name
 * - the variables `KVORUM_*`, those of Node, and any that a loaded module of the project names
 * - the versions of Node and the kernel, the processors, the memory and the user
 *
 * Temporary directories, /proc, /sys, /dev, the network and the system's libraries do not count. A pass
 * expires after a week, and none is remembered on Windows. The memory is safe to delete, and checkouts and
 * concurrent runners can share it.
 *
 * Invariants:
 * - A pass is stored only if no test was skipped, all inputs are known, and none has changed since the run
 *   began.
 * - A file that has failed with the present inputs runs, whatever passes there are. So a flaky file runs.
 * - An error in the memory fails no test: the file runs, or its pass is not stored.
 */
import { existsSync, readdirSync, realpathSync } from 'node:fs';
import { availableParallelism, release, totalmem } from 'node:os';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { messageOf } from '../../../src/foundation/errors.ts';
import { declaredBinaries, findBinary } from '../binaries.ts';
import { Inputs, sha256 } from './inputs.ts';
import type { TraceLine } from './observer.ts';
import { PassRecords } from './pass_records.ts';
import type { TestFile } from './test_files.ts';
import type { FileResult } from './test_process.ts';
import { type ObservedProcess, Traces } from './traces.ts';

/** The variables of the product, of Node and of libraries. Those that our modules name are inputs too. */
const KEY_VARIABLES =
  /^((KVORUM|NODE|UV|LD|LC|OPENSSL|SSL|AWS|OTEL|GRPC|NATS|PLAYWRIGHT)_|ETCD|(LANG|TZ|TMPDIR|HOME|DEBUG|PWDEBUG)$)|_proxy$/i;
const RUNNER_FOLDER = fileURLToPath(new URL('.', import.meta.url));

const runnerFiles = (): string[] =>
  readdirSync(RUNNER_FOLDER)
    .filter((name) => name.endsWith('.js') && !name.endsWith('.test.js'))
    .concat('../binaries.js')
    .map((name) => join(RUNNER_FOLDER, name));

export class Memory {
  /** The reason for each file whose pass was not stored, by its name. */
  readonly notStored = new Map<string, string>();
  readonly #root: string;
  readonly #records: PassRecords;
  readonly #inputs: Inputs;
  readonly #traces: Traces;
  readonly #runnerFiles = runnerFiles();

  private constructor(directory: string, root: string) {
    this.#root = root;
    this.#records = new PassRecords(directory);
    this.#inputs = new Inputs(root);
    this.#traces = new Traces([root, join(RUNNER_FOLDER, '..')]);
  }

  /** Returns undefined, and prints why, if passes cannot be remembered. REQUIRES: the build has ended. */
  static open(directory: string, root: string): Memory | undefined {
    try {
      if (process.platform === 'win32') throw new Error('tests are not observed on Windows');
      const memory = new Memory(directory, realpathSync(root));
      if (memory.#traces.seesModules()) return memory;
      memory.close();
      throw new Error(`the modules that Node ${process.version} loads cannot be observed`);
    } catch (error) {
      console.log(`passes are not remembered: ${messageOf(error)}`);
      return undefined;
    }
  }

  /** Returns the number of tests in the file's pass, or undefined if the file must run. */
  recall(file: TestFile, env: NodeJS.ProcessEnv): number | undefined {
    try {
      const current = this.#records
        .read(this.#keyOf(file, env))
        .filter(({ inputs, digest }) => this.#inputs.digest(inputs, env) === digest);
      return current.some(({ passed }) => passed === undefined) ? undefined : current[0]?.passed;
    } catch (error) {
      console.log(`cannot recall ${file.name}: ${messageOf(error)}`);
      return undefined;
    }
  }

  observed(env: NodeJS.ProcessEnv): ObservedProcess {
    return this.#traces.observed(env);
  }

  /**
   * Stores an outcome. A file also gets the inputs of those before it in its process, since it finds their
   * modules loaded.
   */
  note(result: FileResult, env: NodeJS.ProcessEnv, observed: ObservedProcess): void {
    try {
      const reason = this.#store(result, env, observed.lines());
      if (reason !== undefined) this.notStored.set(result.file.name, reason);
    } catch (error) {
      console.log(`cannot remember ${result.file.name}: ${messageOf(error)}`);
    }
  }

  close(): void {
    this.#traces.remove();
  }

  /** Returns the reason if a pass is not stored. */
  #store({ file, passed, failed, skips }: FileResult, env: NodeJS.ProcessEnv, lines: TraceLine[]) {
    const key = this.#keyOf(file, env);
    if (failed > 0) this.#records.forget(key);
    else if (skips.length > 0) return 'skips a test';
    const programs = declaredBinaries(file.source).flatMap((name) => findBinary(name) ?? []);
    const inputs = this.#inputs.of(lines, [file.sourcePath, ...this.#runnerFiles, ...programs]);
    if (typeof inputs === 'string') return inputs;
    if (!lines.some(([, path]) => path === realpathSync(file.path))) return 'was not observed';
    const digest = this.#inputs.digest(inputs, env);
    const changed = inputs.find((input) => !this.#inputs.isUnchanged(input));
    if (changed !== undefined) return `${changed} changed during the run`;
    this.#records.write(key, { passed: failed > 0 ? undefined : passed, inputs, digest, atMs: Date.now() });
    return undefined;
  }

  #keyOf({ name }: TestFile, env: NodeJS.ProcessEnv): string {
    const variables = Object.entries(env).filter(
      ([one, value]) => value !== undefined && KEY_VARIABLES.test(one),
    );
    const searched = new Set((env['PATH'] ?? '').split(delimiter).filter((folder) => existsSync(folder)));
    const node = [process.version, process.platform, process.arch];
    const machine = [release(), availableParallelism(), Math.round(totalmem() / 2 ** 30), process.getuid?.()];
    const key = JSON.stringify([name, node, machine, variables.sort(), [...searched]]);
    return sha256(key.replaceAll(`${this.#root}/`, './').replaceAll(`${this.#root}"`, '."'));
  }
}
