/**
 * The inputs of a test file, and their state. An input is named without the checkout's path, so that
 * checkouts can share passes.
 *
 *     input := ("file" | "list" | "absent") " " path | "env " NAME        a path in the project is relative
 *
 * Invariant: `isUnchanged` holds only if the input has had one state since the constructor ran. That state is
 * then the one that the test saw, whenever it is hashed.
 */
import { createHash } from 'node:crypto';
import { type BigIntStats, readdirSync, readFileSync, statSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import { isBelow, type TraceLine } from './observer.ts';

/** Too large to walk, or to depend on as a whole. */
const UNWALKED = ['node_modules', '.git'];
/** Larger files outside the project are programs, which their size and times identify. */
const MAX_HASHED_BYTES = 1024 * 1024;
/** A file system's clock may lag by a tick. */
const CLOCK_TICK_MS = 20;
/** npm's list of what it has installed, which stands for the packages that Node resolves unobserved. */
const INSTALLED = 'node_modules/.package-lock.json';
const NAMED_VARIABLE = /\benv(?:\.|\[["'])([A-Za-z_]\w*)/g;

type Kind = 'file' | 'list' | 'absent';

export const sha256 = (data: string | Uint8Array): string => createHash('sha256').update(data).digest('hex');

function statOf(path: string): BigIntStats | undefined {
  try {
    return statSync(path, { bigint: true, throwIfNoEntry: false });
  } catch {
    // The path leads through a file, a loop or a closed directory, so the test found nothing there either.
    return undefined;
  }
}

/** Every write, rename and chmod sets the change time, and no program can set it back. */
const stampOf = (stats: BigIntStats | undefined): string | undefined =>
  stats && `${stats.ino} ${stats.size} ${stats.ctimeNs}`;

function entriesOf(path: string) {
  return statOf(path)?.isDirectory() ? readdirSync(path, { withFileTypes: true }) : [];
}

export class Inputs {
  readonly #root: string;
  readonly #startedMs = Date.now() - CLOCK_TICK_MS;
  /** The project's files and directories at the start. */
  readonly #stamps = new Map<string, string | undefined>();
  readonly #states = new Map<string, { readonly stamp: string | undefined; readonly state: string }>();
  readonly #variables = new Map<string, string[]>();

  constructor(root: string) {
    this.#root = root;
    const walk = (path: string, isDirectory: boolean): void => {
      this.#stamps.set(path, stampOf(statOf(path)));
      for (const entry of isDirectory ? entriesOf(path) : [])
        if (!UNWALKED.includes(entry.name)) walk(join(path, entry.name), entry.isDirectory());
    };
    walk(root, true);
  }

  /**
   * Returns the sorted inputs of a trace, or why they are unknown.
   * @param others further files, which the test has not loaded
   */
  of(lines: readonly TraceLine[], others: readonly string[]): string[] | string {
    const inputs = new Set<string>();
    this.#addUnobserved(inputs, join(this.#root, INSTALLED));
    for (const [kind, path] of lines) {
      if (kind === 'unknown') return path;
      // npm puts these on the PATH for every ancestor of the checkout.
      if (kind === 'absent' && !isBelow(path, this.#root) && path.includes('/node_modules/.bin/')) continue;
      if (kind !== 'names' && kind !== 'tree') this.#add(inputs, kind, path);
      else if (path === this.#root || !isBelow(path, this.#root)) return `reads all of ${path}`;
      else this.#addBelow(inputs, kind === 'tree', path);
    }
    for (const path of others) inputs.add(this.#inputAt('file', path));
    return [...inputs].sort();
  }

  /** Returns one hash of the inputs as they are now. */
  digest(inputs: readonly string[], env: NodeJS.ProcessEnv): string {
    const stateOf = (input: string) =>
      input.startsWith('env ') ? env[input.slice(4)] : this.#stateOf(input);
    return sha256(JSON.stringify(inputs.map((input) => [input, stateOf(input)])));
  }

  isUnchanged(input: string): boolean {
    if (input.startsWith('env ')) return true;
    const path = this.#pathOf(input);
    const stats = statOf(path);
    if (input.startsWith('absent ')) return stats === undefined;
    // New entries in a directory matter only to a test that lists it.
    if (stats?.isDirectory() && input.startsWith('file '))
      return this.#stamps.has(path) || !this.#isWalked(path);
    if (stats === undefined) return false;
    return this.#isWalked(path) ? this.#stamps.get(path) === stampOf(stats) : stats.ctimeMs < this.#startedMs;
  }

  #isWalked(path: string): boolean {
    const parts = path.slice(this.#root.length).split('/');
    return isBelow(path, this.#root) && !parts.some((part) => UNWALKED.includes(part));
  }

  #pathOf(input: string): string {
    return resolve(this.#root, input.slice(input.indexOf(' ') + 1));
  }

  #inputAt(kind: Kind, path: string): string {
    return `${kind} ${isBelow(path, this.#root) ? relative(this.#root, path) : path}`;
  }

  #add(inputs: Set<string>, kind: Kind, path: string): void {
    const input = this.#inputAt(kind, path);
    if (inputs.has(input)) return;
    inputs.add(input);
    if (!isBelow(path, this.#root) || !/\.[cm]?js$/.test(path)) return;
    // Node reads these without `node:fs`.
    for (let folder = dirname(path); isBelow(folder, this.#root); folder = dirname(folder))
      this.#addUnobserved(inputs, join(folder, 'package.json'));
    for (const name of this.#variablesIn(path)) inputs.add(`env ${name}`);
  }

  #addUnobserved(inputs: Set<string>, path: string): void {
    const isAbsent = !this.#stamps.has(path) && statOf(path) === undefined;
    inputs.add(this.#inputAt(isAbsent ? 'absent' : 'file', path));
  }

  #addBelow(inputs: Set<string>, hasContents: boolean, path: string): void {
    const isDirectory = statOf(path)?.isDirectory() ?? true;
    if (isDirectory || hasContents) this.#add(inputs, isDirectory ? 'list' : 'file', path);
    for (const { name } of entriesOf(path)) this.#addBelow(inputs, hasContents, join(path, name));
  }

  /** Returns the environment variables that a module of the project names. */
  #variablesIn(path: string): string[] {
    if (!this.#variables.has(path)) {
      const text = this.#isWalked(path) && statOf(path)?.isFile() ? readFileSync(path, 'latin1') : '';
      const names = [...text.matchAll(NAMED_VARIABLE)].map(([, name]) => name!);
      // The key of a pass has the PATH, without the checkout's path.
      this.#variables.set(
        path,
        names.filter((name) => name !== 'PATH'),
      );
    }
    return this.#variables.get(path)!;
  }

  #stateOf(input: string): string {
    const path = this.#pathOf(input);
    const stats = statOf(path);
    const stamp = stampOf(stats);
    let known = this.#states.get(input);
    if (known === undefined || known.stamp !== stamp) {
      known = { stamp, state: stats === undefined ? 'absent' : this.#readState(input, path, stats) };
      this.#states.set(input, known);
    }
    return known.state;
  }

  #readState(input: string, path: string, stats: BigIntStats): string {
    if (stats.isDirectory() && input.startsWith('list '))
      return sha256(
        JSON.stringify(
          entriesOf(path)
            .map((entry) => [entry.name, entry.isDirectory()])
            .sort(),
        ),
      );
    if (!stats.isFile()) return stats.isDirectory() ? 'directory' : 'special';
    if (stats.size > MAX_HASHED_BYTES && !isBelow(path, this.#root)) return stampOf(stats)!;
    return `${stats.mode & 0o100n} ${sha256(readFileSync(path))}`;
  }
}
