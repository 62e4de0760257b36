/**
 * Polls key files every second. File system events miss changes on network drives and files that Kubernetes
 * replaces.
 *
 * Invariants:
 * - The callback receives all files together, and only when one has changed.
 * - If it rejects them, the previous keys stay in use and the error is logged once.
 */
import { createHash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { asError, KvError } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import { checkPrivateFile } from '../../foundation/process/private_file.ts';

const INTERVAL_MS = 1_000;
/** The maximum size of a key file, far above that of any real key. */
const MAX_BYTES = 4 * 1024 * 1024;

export interface KeyFilesOptions {
  readonly paths: readonly string[];
  /** The file among `paths` that other users must not be able to read. */
  readonly privatePath?: string | undefined;
  readonly ports: Ports;
  readonly logger: Logger;
  /**
   * Receives the file contents, in the order of `paths`. Throws to reject them; the error must not contain
   * key material.
   */
  readonly take: (contents: readonly Buffer[]) => void;
}

export class KeyFiles {
  readonly #options: KeyFilesOptions;
  readonly #timer: TimerHandle;
  #lastDigest: string;
  #reading = false;

  /** @throws KvError CONFIG_INVALID if a file cannot be read or the callback rejects its contents */
  static async open(options: KeyFilesOptions): Promise<KeyFiles> {
    const contents = await readKeyFiles(options);
    options.take(contents);
    return new KeyFiles(options, digestOf(contents));
  }

  private constructor(options: KeyFilesOptions, digest: string) {
    this.#options = options;
    this.#lastDigest = digest;
    this.#timer = options.ports.timers.every(INTERVAL_MS, () => this.#poll());
  }

  close(): void {
    this.#timer.cancel();
  }

  async #poll(): Promise<void> {
    if (this.#reading) return;
    this.#reading = true;
    const { paths, logger, take } = this.#options;
    let digest = '';
    try {
      const contents = await readKeyFiles(this.#options);
      digest = digestOf(contents);
      if (digest === this.#lastDigest) return;
      take(contents);
      logger.info('reloaded the token keys', { files: paths });
    } catch (error) {
      const why = asError(error).message;
      if (digest === '') digest = why;
      if (digest !== this.#lastDigest)
        logger.warn('failed to reload the token keys; the previous keys stay in use', { files: paths, why });
    } finally {
      this.#lastDigest = digest;
      this.#reading = false;
    }
  }
}

/** @throws KvError CONFIG_INVALID */
async function readKeyFiles({ paths, privatePath }: KeyFilesOptions): Promise<Buffer[]> {
  if (privatePath !== undefined) checkPrivateFile(privatePath);
  return Promise.all(
    paths.map(async (path) => {
      let bytes: Buffer;
      try {
        bytes = await readFile(path);
      } catch (error) {
        const { code = 'unknown error' } = asError(error) as NodeJS.ErrnoException;
        throw configError(`the key file ${path} cannot be read: ${code}`);
      }
      if (bytes.length > MAX_BYTES) throw configError(`key file ${path} exceeds ${MAX_BYTES} bytes`);
      return bytes;
    }),
  );
}

/** Hashes the contents, to detect changes without retaining key material. */
const digestOf = (contents: readonly Buffer[]): string =>
  contents.map((bytes) => createHash('sha256').update(bytes).digest('base64')).join();

export const configError = (message: string): KvError => new KvError('CONFIG_INVALID', message);
