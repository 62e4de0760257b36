/**
 * Makes retried writes safe: wraps a channel that may send a write twice, and gives each write a session and
 * a sequence number. The store above it knows nothing of sessions.
 *
 * Invariants:
 * - After a session expires, only a write that was certainly not applied is sent again.
 * - A write waits for the start revisions requested before it, which it could otherwise overtake.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { CommandResult, WriteId } from '../../kv/model/command.ts';
import { encodeCommand, hasEmptyWriteId, withWriteId } from '../../wire/commands/command_codec.ts';
import { cancelled, waitUntil } from '../requests/deadline.ts';
import { unexpectedResult } from '../requests/unexpected_result.ts';
import type { Channel, ChannelOptions } from '../types/channel.ts';
import { WriteSession } from './write_session.ts';

const DEFAULT_TIMEOUT_MS = 5_000;
const MAX_SESSIONS_PER_CALL = 3;
const CLOSE_SESSION_TIMEOUT_MS = 500;
/** Extra wait past a call's deadline, so that the caller gets the error of opening the session. */
const OPENING_GRACE_MS = 150;

export interface SessionOptions {
  readonly ports: Ports;
  /** The most writes in flight: the nodes' `limits.maxSessionResults`. */
  readonly maxSessionResults: number;
  readonly timeoutMs?: number | undefined;
}

/** Returns the channel itself if it never retries. */
export function withSessions(channel: Channel, options: SessionOptions): Channel {
  if (!channel.needsSession) return channel;
  const writer = new SessionWriter(channel, options);
  return {
    needsSession: false,
    auth: channel.auth,
    leases: channel.leases,
    maintenance: channel.maintenance,
    write: (command, call) => writer.write(command, call),
    get: (request, call) => channel.get(request, call),
    scan: (request, call) => channel.scan(request, call),
    range: (request, call) => channel.range(request, call),
    watch: (request, call) => channel.watch(request, call),
    ...(channel.startRevision && {
      startRevision: (...call) => writer.holdWritesFor(channel.startRevision!(...call)),
    }),
    ...(channel.snapshot && { snapshot: channel.snapshot.bind(channel) }),
    close: () => writer.close(),
  };
}

class SessionWriter {
  readonly #channel: Channel;
  readonly #ports: Ports;
  readonly #timeoutMs: number;
  readonly #session: WriteSession;
  /** Resolves when no start revision that was requested so far is pending. */
  #hold: Promise<void> | undefined;

  constructor(
    channel: Channel,
    { ports, maxSessionResults, timeoutMs = DEFAULT_TIMEOUT_MS }: SessionOptions,
  ) {
    this.#channel = channel;
    this.#ports = ports;
    this.#timeoutMs = timeoutMs;
    this.#session = new WriteSession(() => this.#openSession(), maxSessionResults);
  }

  write(command: Uint8Array, options: ChannelOptions): ReturnType<Channel['write']> {
    if (!hasEmptyWriteId(command)) return this.#channel.write(command, options);
    const id = this.#hold === undefined ? this.#session.tryBegin() : undefined;
    if (id === undefined) return this.#writeWhenReady(command, options);
    return this.#attempt(id, () => withWriteId(command, id), options, true);
  }

  holdWritesFor(revision: MaybePromise<number>): MaybePromise<number> {
    const hold = Promise.allSettled([this.#hold, revision]).then(() => {
      if (this.#hold === hold) this.#hold = undefined;
    });
    this.#hold = hold;
    return revision;
  }

  async close(): Promise<void> {
    const session = this.#session.id;
    if (session !== 0) {
      try {
        const command = encodeCommand({ type: 'closeSession', session });
        await this.#channel.write(command, { timeoutMs: CLOSE_SESSION_TIMEOUT_MS });
      } catch (error) {
        // The nodes expire an idle session anyway.
        if (!(error instanceof KvError)) throw error;
      }
    }
    await this.#channel.close();
  }

  async #openSession(): Promise<number> {
    const command = encodeCommand({ type: 'openSession' });
    const result = await this.#channel.write(command, { timeoutMs: this.#timeoutMs });
    if (result.type !== 'session') throw unexpectedResult(result);
    return result.session;
  }

  /** Encodes and sends a command, then ends `id`. With `renews`, retries in a new session if that is safe. */
  async #attempt(
    id: WriteId,
    encode: () => Uint8Array,
    options: ChannelOptions,
    renews: boolean,
  ): Promise<CommandResult> {
    let command: Uint8Array | undefined;
    try {
      command = encode();
      return await this.#channel.write(command, options);
    } catch (error) {
      if (error instanceof KvError && error.code === 'SESSION_EXPIRED') this.#session.expired(id.session);
      if (!renews || command === undefined || !expiredBeforeApply(error)) throw error;
    } finally {
      this.#session.end(id);
    }
    return this.#writeWhenReady(command, options);
  }

  /** Waits until a session is open and has a free sequence number. */
  async #writeWhenReady(command: Uint8Array, options: ChannelOptions): Promise<CommandResult> {
    const session = this.#session;
    const { clock } = this.#ports;
    const deadlineMs = clock.monotonicMs() + (options.timeoutMs ?? this.#timeoutMs);
    if (this.#hold !== undefined) {
      const message = 'the write was not sent: no node answered the watch that was opened before it';
      await waitUntil(this.#hold, deadlineMs, options.signal, this.#ports, message);
    }
    for (let expiries = 0; ; ) {
      if (options.signal?.aborted) throw cancelled(false);
      const id = session.tryBegin();
      if (id === undefined) {
        const opening = session.id === 0;
        const untilMs = opening ? deadlineMs + OPENING_GRACE_MS : deadlineMs;
        const message = opening ? 'no session for writes could be opened in time' : undefined;
        await waitUntil(session.ready(), untilMs, options.signal, this.#ports, message);
        continue;
      }
      try {
        const timeoutMs = Math.max(1, deadlineMs - clock.monotonicMs());
        return await this.#attempt(
          id,
          () => withWriteId(command, id),
          { timeoutMs, signal: options.signal },
          false,
        );
      } catch (error) {
        if (!expiredBeforeApply(error) || ++expiries >= MAX_SESSIONS_PER_CALL) throw error;
      }
    }
  }
}

function expiredBeforeApply(error: unknown): boolean {
  return error instanceof KvError && error.code === 'SESSION_EXPIRED' && !error.maybeApplied;
}
