/**
 * Holds the current certificates and keys, and reloads them when their files change.
 *
 * Invariants:
 * - The active certificate and key always match.
 * - Invalid or unreadable files leave the active credentials in place. The error is logged once, and every
 *   poll retries.
 * - Each reload replaces all options, which invalidates old session tickets. Clients whose CA or certificate
 *   is no longer valid cannot resume.
 */

import { createSecureContext, type SecureContext } from 'node:tls';
import { isDeepStrictEqual } from 'node:util';
import { messageOf } from '../../foundation/errors.ts';
import { type Logger, weighty } from '../../foundation/observability/logger.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import { DAY_MS } from '../../foundation/wording/durations.ts';
import { filesVersion, readTlsFiles, type TlsFiles, type TlsMaterial } from './tls_files.ts';

const POLL_INTERVAL_MS = 1_000;
const WARN_DAYS = 14;

interface TlsCredentialsOptions {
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
  /** The last failed reload. Cleared when one succeeds. */
  #failure: { readonly version: string; readonly reason: string; isLogged: boolean } | undefined;
  #warnedAtMs = Number.NEGATIVE_INFINITY;

  /** @throws KvError CONFIG_INVALID */
  constructor(options: TlsCredentialsOptions) {
    this.#options = options;
    this.#version = filesVersion(options.files);
    this.#material = readTlsFiles(options.files);
    this.#warnOfExpiry();
    this.#timer = options.ports.timers.every(POLL_INTERVAL_MS, () => this.#poll());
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

  #poll(): void {
    const version = filesVersion(this.#options.files);
    if (version !== this.#version || this.#failure !== undefined) this.#load(version);
    this.#warnOfExpiry();
  }

  #load(version: string): void {
    const { files, logger } = this.#options;
    const earlier = this.#material;
    try {
      this.#material = readTlsFiles(files, earlier);
    } catch (error) {
      const reason = messageOf(error);
      const last = this.#failure;
      const isLogged = last?.reason === reason && last.isLogged;
      // A certificate and its key are not replaced atomically, so wait until the files stop changing.
      const isDue = last?.version === version && !isLogged;
      this.#failure = { version, reason, isLogged: isLogged || isDue };
      if (isDue) logger.error('failed to reload TLS certificates; the previous ones stay in use', { reason });
      return;
    }
    const isChanged =
      version !== this.#version || !isDeepStrictEqual(earlier.options, this.#material.options);
    this.#version = version;
    this.#failure = undefined;
    const { certificate, crlFile, revocations } = this.#material;
    logger.info('reloaded TLS certificates', {
      certificate: files.certFile,
      validTo: certificate?.validTo,
      fingerprint: certificate?.fingerprint256,
      ...(crlFile !== undefined && { revocationList: crlFile, revoked: revocations.count }),
    });
    // Listeners make every client and peer reconnect.
    if (!isChanged) return;
    this.#context = undefined;
    this.#warnedAtMs = Number.NEGATIVE_INFINITY;
    for (const listener of [...this.#listeners]) listener();
  }

  #warnOfExpiry(): void {
    const { logger, ports } = this.#options;
    const nowMs = ports.clock.wallMs();
    if (nowMs - this.#warnedAtMs < DAY_MS) return;
    for (const { what, file, subject, untilMs } of this.#material.expiries) {
      if (untilMs - nowMs > WARN_DAYS * DAY_MS) return;
      this.#warnedAtMs = nowMs;
      logger.warn(
        `the ${what} ${untilMs <= nowMs ? 'has expired' : 'expires soon'}`,
        weighty('KVORUM_MEMBER_CUT_OFF', {
          certificate: file,
          subject,
          validTo: new Date(untilMs).toISOString(),
        }),
      );
    }
  }
}
