/**
 * A build step and its cache. build/steps/NAME.json records the files of the step's last successful run.
 *
 * Invariant: a step is skipped only if all its inputs and outputs have the content that they had in that run.
 * Modification times do not count, because git changes them without changing the content.
 */
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';

export interface Step {
  readonly name: string;
  /** What the user reads while the step runs. Steps that take no noticeable time have none. */
  readonly activity?: string;
  /** Lists the inputs that are known before the run, the step's own script among them. */
  inputs(): string[];
  outputs(): string[];
  /** Resolves to any further inputs that the run has found by following imports. */
  run(): Promise<string[]>;
}

interface LastRun {
  readonly imported: readonly string[];
  readonly inputsHash: string;
  readonly resultHash: string;
}

/** Resolves to whether the step ran. */
export async function runIfChanged(step: Step, announce?: (activity: string) => void): Promise<boolean> {
  const path = `build/steps/${step.name}.json`;
  // The inputs are hashed first, so that an edit during the run causes another run.
  const inputsHash = hashOf(step.inputs());
  const hashResult = (imported: readonly string[]): string => hashOf([...imported, ...step.outputs()]);
  const last = readRecord<LastRun>(path);
  if (last?.inputsHash === inputsHash && last.resultHash === hashResult(last.imported)) return false;

  if (step.activity !== undefined) announce?.(step.activity);
  rmSync(path, { force: true });
  const imported = await step.run();
  const run: LastRun = { imported, inputsHash, resultHash: hashResult(imported) };
  writeRecord(path, run);
  return true;
}

export function readRecord<T>(path: string): T | undefined {
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : undefined;
}

/** Replaces the file atomically. */
export function writeRecord(path: string, record: object): void {
  const temporary = `${path}.${process.pid}.tmp`;
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(temporary, JSON.stringify(record));
  renameSync(temporary, path);
}

export function hashOf(paths: readonly string[]): string {
  const hash = createHash('sha256');
  for (const path of [...new Set(paths)].sort()) {
    const content = existsSync(path) ? readFileSync(path) : undefined;
    hash.update(`${path} ${content?.length}\n`).update(content ?? '');
  }
  return hash.digest('hex');
}

/** Lists the files in and below a folder. A missing folder has none. */
export function filesBelow(folder: string): string[] {
  if (!existsSync(folder)) return [];
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) =>
    entry.isDirectory() ? filesBelow(`${folder}/${entry.name}`) : [`${folder}/${entry.name}`],
  );
}
