/**
 * Records the newest release that has opened a data directory, so that an older release can name it in
 * errors. Also records the feature level of the release that created the directory (upgrade/features.ts), and
 * the lowest feature level that the node has heard of in its cluster.
 *
 * For example, after a downgrade the older release finds a format that it does not know. `withReleaseHint`
 * then adds "Open it with Kvorum X" to the UNSUPPORTED_VERSION error.
 *
 *     release.json := { release, firstLevel, lowestLevel?, checksum }      see checksummed_json.ts
 *
 * Invariants:
 * - The file says nothing about the format of the stored data, so a corrupt file is treated as missing.
 * - `release` never decreases, `lowestLevel` never increases, and `firstLevel` never changes.
 * - A directory without the file was created by release 0.1.0.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { VERSION } from '../../foundation/version.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import { SUPPORTED_LEVEL } from '../upgrade/features.ts';
import { writeChecksummedJson } from './checksummed_json.ts';

const FILE = 'release.json';
const schema = lazy(() =>
  z.looseObject({
    release: z.string().regex(/^\d{1,6}\.\d{1,6}\.\d{1,6}$/),
    firstLevel: z.number().int().min(0).default(0),
    lowestLevel: z.number().int().min(0).optional(),
  }),
);

async function readReleaseFile(
  disk: Disk,
  path: string,
): Promise<z.infer<ReturnType<typeof schema>> | undefined> {
  const file = `${path}/${FILE}`;
  if (!(await disk.exists(file))) return undefined;
  const text = new TextDecoder().decode(await disk.readFile(file));
  try {
    return schema().parse(JSON.parse(text));
  } catch {
    // Treat a corrupt file as missing.
    return undefined;
  }
}

function isLater(release: string, than: string): boolean {
  const [a, b] = [release, than].map((text) => text.split('.').map(Number));
  const at = a!.findIndex((part, i) => part !== b![i]);
  return at >= 0 && a![at]! > b![at]!;
}

export class ReleaseRecord {
  /** The feature level of the release that created the directory. */
  readonly firstLevel: number;
  readonly #write: (lowestLevel: number) => Promise<void>;
  #lowestLevel: number;
  #savedLevel: number;
  #saving: Promise<void> | undefined;

  constructor(firstLevel: number, lowestLevel: number, write: (lowestLevel: number) => Promise<void>) {
    this.firstLevel = firstLevel;
    this.#write = write;
    this.#lowestLevel = lowestLevel;
    this.#savedLevel = lowestLevel;
  }

  /** The feature level of the oldest release that any member, present or past, is known to have run. */
  get lowestLevel(): number {
    return this.#lowestLevel;
  }

  /**
   * Records that some member has run a release whose feature level is `level`, and lowers `lowestLevel` to it
   * if needed. `save` writes the change to `release.json`.
   */
  observe(level: number): void {
    this.#lowestLevel = Math.min(this.#lowestLevel, level);
  }

  /** Begins to write `lowestLevel` to `release.json`, if it has changed and no write is running. */
  save(onFailure: (error: unknown) => void): void {
    const level = this.#lowestLevel;
    if (level === this.#savedLevel) return;
    this.#saving ??= this.#write(level)
      .then(() => {
        this.#savedLevel = level;
      }, onFailure)
      .finally(() => {
        this.#saving = undefined;
      });
  }

  /** Resolves when no write of `release.json` is running. */
  async close(): Promise<void> {
    await this.#saving;
  }
}

/**
 * Records in `release.json` that this release of Kvorum has opened the directory, unless the file names a
 * later one.
 * @throws DiskError
 */
export async function recordRelease(disk: Disk, path: string, isNew: boolean): Promise<ReleaseRecord> {
  const last = await readReleaseFile(disk, path);
  const firstLevel = isNew ? SUPPORTED_LEVEL : (last?.firstLevel ?? 0);
  const release = last === undefined || isLater(VERSION, last.release) ? VERSION : last.release;
  const write = (lowestLevel: number | undefined): Promise<void> =>
    writeChecksummedJson(disk, path, FILE, { release, firstLevel, lowestLevel });
  try {
    if (release !== last?.release) await write(last?.lowestLevel);
  } catch (error) {
    // Skip the update of `release.json` on a full disk, so that the node can still start.
    if (!(error instanceof DiskError && error.code === 'NO_SPACE')) throw error;
  }
  return new ReleaseRecord(firstLevel, last?.lowestLevel ?? firstLevel, write);
}

/**
 * Adds "Open it with Kvorum X" to an UNSUPPORTED_VERSION error, if `release.json` shows that a later release
 * X has opened the directory. Returns any other error unchanged.
 */
export async function withReleaseHint(error: unknown, disk: Disk, path: string): Promise<unknown> {
  if (!(error instanceof KvError && error.code === 'UNSUPPORTED_VERSION')) return error;
  const { release } = (await readReleaseFile(disk, path)) ?? {};
  if (release === undefined || !isLater(release, VERSION)) return error;
  return new KvError(error.code, `${error.message}. Open it with Kvorum ${release}`, {
    cause: error,
    details: { ...error.details, release },
  });
}
