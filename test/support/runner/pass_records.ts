/**
 * The directory in which passes are remembered. Any number of runners may use it at once, and it is safe to
 * delete.
 *
 *     DIRECTORY/KEY/CHECKSUM.json.gz := gzip of the JSON of a PassRecord
 *
 * Invariants:
 * - A record is renamed into place and never changed. Its name is the hash of its key and its bytes.
 * - A damaged record may have been a failure, so it voids the other records of its key.
 */
import { mkdirSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';
import { sha256 } from './inputs.ts';

/** The date is an input that no trace shows. */
const MAX_AGE_MS = 7 * 24 * 3_600_000;
/** Enough to go back and forth between a few branches. */
const MAX_PASSES_PER_KEY = 8;
const KEY = /^[0-9a-f]{64}$/;
const ENDING = '.json.gz';

export interface PassRecord {
  /** The number of tests that passed, or undefined if the file failed. */
  readonly passed: number | undefined;
  readonly inputs: readonly string[];
  readonly digest: string;
  readonly atMs: number;
}

const nameOf = (key: string, bytes: Uint8Array): string => sha256(key + sha256(bytes)) + ENDING;

/** Returns undefined if the file is not there, as when another runner has just removed it. */
function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
}

export class PassRecords {
  readonly #directory: string;

  constructor(directory: string) {
    this.#directory = directory;
    mkdirSync(directory, { recursive: true });
    for (const key of readdirSync(directory).filter((name) => KEY.test(name))) {
      const changedMs = unlessGone(() => statSync(join(directory, key)).mtimeMs) ?? Date.now();
      if (Date.now() - changedMs > MAX_AGE_MS) this.forget(key);
    }
  }

  /** Returns the records of a key, newest first, and removes those that are too old or too many. */
  read(key: string): PassRecord[] {
    const folder = join(this.#directory, key);
    const found: { path: string; record: PassRecord }[] = [];
    for (const name of unlessGone(() => readdirSync(folder)) ?? []) {
      const path = join(folder, name);
      const bytes = name.endsWith(ENDING) ? unlessGone(() => readFileSync(path)) : undefined;
      if (bytes === undefined) continue;
      if (name !== nameOf(key, bytes)) {
        this.forget(key);
        return [];
      }
      found.push({ path, record: JSON.parse(gunzipSync(bytes).toString()) });
    }
    let passes = 0;
    return found
      .sort((a, b) => b.record.atMs - a.record.atMs)
      .flatMap(({ path, record }) => {
        const isSurplus = record.passed !== undefined && ++passes > MAX_PASSES_PER_KEY;
        if (!isSurplus && Math.abs(Date.now() - record.atMs) <= MAX_AGE_MS) return record;
        rmSync(path, { force: true });
        return [];
      });
  }

  write(key: string, record: PassRecord): void {
    const bytes = gzipSync(JSON.stringify(record));
    const path = join(this.#directory, key, nameOf(key, bytes));
    mkdirSync(join(this.#directory, key), { recursive: true });
    unlessGone(() => {
      writeFileSync(`${path}.${process.pid}`, bytes);
      renameSync(`${path}.${process.pid}`, path);
    });
  }

  forget(key: string): void {
    rmSync(join(this.#directory, key), { recursive: true, force: true, maxRetries: 3 });
  }
}
