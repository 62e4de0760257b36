/**
 * Holds the current certificates and keys, and reloads them when their files change.
 *
 * Invariants:
 * - The active certificate and key always match.
 * - Invalid files leave the active credentials in place. The error is logged once.
 * - Each reload replaces all options, which invalidates old session tickets. Clients whose CA or certificate
 *   is no longer valid cannot resume.
 */
import { createSecureContext, type SecureContext } from 'node:tls';
import { messageOf } from '../errors.ts';
import type { Logger } from '../observability/logger.ts';
import type { Ports, TimerHandle } from '../ports.ts';
import { filesVersion, readTlsFiles, type TlsFiles, type TlsMaterial } from './tls_files.ts';

const POLL_INTERVAL_MS = 1_000;
const DAY_MS = 86_400_000;
const WARN_DAYS = 14;

export interface TlsCredentialsOptions {
  readonly files: TlsFiles;
  readonly ports: Ports;
  readonly logger: Logger;
}

export class TlsCredentials {
  readonly #options: TlsCredentialsOptions;
  readonly #listeners = new Set<() => void>();
  readonly #timer: TimerHandle;
  #material: TlsMaterial;
  #context: SecureContext | undefined;
  #version: string;
  /**
   * File version at the last reload attempt. A failure is logged only once the version is stable, because the
   * certificate and key are not replaced atomically.
   */
  #attemptedVersion: string | undefined;
  #warnedAtMs = Number.NEGATIVE_INFINITY;

  /** @throws KvError CONFIG_INVALID */
  constructor(options: TlsCredentialsOptions) {
    this.#options = options;
    this.#version = filesVersion(options.files);
    this.#material = readTlsFiles(options.files);
    this.#warnOfExpiry();
    this.#timer = options.ports.timers.every(POLL_INTERVAL_MS, () => this.#reloadIfChanged());
  }

  /** The current credentials, in the form that node:tls servers and clients accept. */
  get material(): TlsMaterial {
    return this.#material;
  }

  /** A cached context shared by all outgoing connections. */
  get clientContext(): SecureContext {
    this.#context ??= createSecureContext(this.#material.options);
    return this.#context;
  }

  /** Calls `listener` after each reload. Returns a function that unsubscribes it. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  close(): void {
    this.#timer.cancel();
    this.#listeners.clear();
  }

  #reloadIfChanged(): void {
    this.#warnOfExpiry();
    const { files, logger } = this.#options;
    const version = filesVersion(files);
    if (version === this.#version) return;
    const isStable = version === this.#attemptedVersion;
    this.#attemptedVersion = version;
    try {
      this.#material = readTlsFiles(files);
    } catch (error) {
      // Some files may not have been replaced yet. Retry at the next poll.
      if (!isStable) return;
      this.#version = version;
      logger.error('changed certificates do not fit: the earlier ones stay in use', {
        reason: messageOf(error),
      });
      return;
    }
    this.#version = version;
    this.#context = undefined;
    this.#warnedAtMs = Number.NEGATIVE_INFINITY;
    const { certificate } = this.#material;
    logger.info('certificates were reread', {
      certificate: files.certFile,
      validTo: certificate?.validTo,
      fingerprint: certificate?.fingerprint256,
    });
    for (const listener of [...this.#listeners]) listener();
  }

  #warnOfExpiry(): void {
    const { files, logger, ports } = this.#options;
    const { certificate } = this.#material;
    if (certificate === undefined) return;
    const nowMs = ports.clock.wallMs();
    const leftMs = Date.parse(certificate.validTo) - nowMs;
    if (leftMs > WARN_DAYS * DAY_MS || nowMs - this.#warnedAtMs < DAY_MS) return;
    this.#warnedAtMs = nowMs;
    const message = leftMs <= 0 ? 'the certificate has expired' : 'the certificate expires soon';
    logger.warn(message, { certificate: files.certFile, validTo: certificate.validTo });
  }
}
