/**
 * Keeps a client's lease renewals from waiting behind its large requests.
 *
 * A put of 8 MB may wait in its socket for the node's memory, or take seconds on a slow link, and the calls
 * after it wait too. So a client that sends large requests also renews on connections of a second client.
 * A repeated renewal is harmless, and the first answer counts.
 */
import { SMALL_REQUEST_BYTES } from '../../wire/client/client_frames.ts';
import type { ChannelOptions } from '../types/channel.ts';

/** A request that has timed out may still be in its socket, and more are likely to follow. */
const LINGER_MS = 60_000;

export class RenewalLine<Client extends { close(): void }> {
  readonly #open: () => Client | undefined;
  #client: Client | undefined;
  #uploads = 0;
  #uploadedAtMs = Number.NEGATIVE_INFINITY;

  constructor(open: () => Client | undefined) {
    this.#open = open;
  }

  /** Call it for each request, with a promise for its end. */
  note(sizeBytes: number, ended: Promise<unknown>): void {
    if (sizeBytes < SMALL_REQUEST_BYTES) return;
    this.#uploads++;
    this.#uploadedAtMs = Number.POSITIVE_INFINITY;
    const end = (): void => void this.#uploads--;
    ended.then(end, end);
  }

  /** `send` gets the second client, or undefined for the first. A failure is that of the first. */
  renew<T>(
    options: ChannelOptions,
    send: (client: Client | undefined, options: ChannelOptions) => Promise<T>,
  ): Promise<T> {
    if (this.#uploadedAtMs > Number.NEGATIVE_INFINITY) this.#client ??= this.#open();
    if (this.#client === undefined) return send(undefined, options);
    const done = new AbortController();
    const signal = AbortSignal.any([done.signal, options.signal ?? done.signal]);
    const first = send(undefined, { ...options, signal });
    const second = send(this.#client, { ...options, signal }).catch(() => first);
    return Promise.race([first, second]).finally(() => done.abort());
  }

  /** Call it periodically. */
  sweep(nowMs: number): void {
    if (this.#uploads > 0) return;
    this.#uploadedAtMs = Math.min(this.#uploadedAtMs, nowMs);
    if (nowMs - this.#uploadedAtMs >= LINGER_MS) this.close();
  }

  close(): void {
    this.#client?.close();
    this.#client = undefined;
    this.#uploadedAtMs = Number.NEGATIVE_INFINITY;
  }
}
