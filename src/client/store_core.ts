/** The state that a store shares with its views for other codecs: channel, limits and last seen revision. */
import { KvError } from '../foundation/errors.ts';
import type { Ports } from '../foundation/ports.ts';
import type { MaybePromise } from '../foundation/record.ts';
import type { Command, CommandResult } from '../kv/model/command.ts';
import { ByteWriter } from '../wire/bytes/varint.ts';
import { encodeCommand, estimateCommandBytes, writeCommand } from '../wire/commands/command_codec.ts';
import type { Counters } from './increment.ts';
import { KeyBuffer } from './requests/key_buffer.ts';
import type { StoreLimits } from './requests/operations.ts';
import { type SessionOptions, withSessions } from './retries/session_channel.ts';
import type { Channel } from './types/channel.ts';
import type { CallOptions } from './types/store_types.ts';

/** The largest encode buffer that is reused for the next command. */
const MAX_REUSED_BUFFER_BYTES = 256 * 1024;
/** An asynchronous write's buffer is reused from this size on. Below it, the extra promise costs more. */
const MIN_AWAITED_BUFFER_BYTES = 8 * 1024;

export interface StoreOptions extends SessionOptions {
  readonly channel: Channel;
  readonly limits: StoreLimits;
}

export class StoreCore {
  readonly channel: Channel;
  readonly limits: StoreLimits;
  /** The highest revision seen in any response. */
  seenRevision = 0;
  readonly closeController = new AbortController();
  readonly ports: Ports;
  readonly keyBuffer = new KeyBuffer();
  /** Created on the first increment. */
  counters: Counters | undefined;
  /** A remote channel keeps a command's bytes, so their buffer cannot be reused. */
  private readonly isRemote: boolean;
  private closing: Promise<void> | undefined;
  private spareWriter: ByteWriter | undefined;

  constructor(options: StoreOptions) {
    this.channel = withSessions(options.channel, options);
    this.isRemote = options.channel.needsSession;
    this.limits = options.limits;
    this.ports = options.ports;
  }

  /** @throws KvError CLOSED */
  checkOpen(): void {
    if (this.closing !== undefined) throw new KvError('CLOSED', 'the store was closed');
  }

  observeRevision(revision: number): void {
    if (revision > this.seenRevision) this.seenRevision = revision;
  }

  write(command: Command, options: CallOptions): MaybePromise<CommandResult> {
    if (this.isRemote) return this.channel.write(encodeCommand(command), options);
    const writer = this.spareWriter ?? new ByteWriter(estimateCommandBytes(command));
    this.spareWriter = undefined;
    writeCommand(writer.reset(), command);
    const result = this.channel.write(writer.view(), options, command);
    if (writer.sizeBytes > MAX_REUSED_BUFFER_BYTES) return result;
    if (!(result instanceof Promise)) this.spareWriter = writer;
    else if (writer.sizeBytes >= MIN_AWAITED_BUFFER_BYTES) return this.reuseAfter(result, writer);
    return result;
  }

  /** A write that is pending, or has timed out or been cancelled, may still read its buffer. */
  private async reuseAfter(pending: Promise<CommandResult>, writer: ByteWriter): Promise<CommandResult> {
    const result = await pending;
    this.spareWriter = writer;
    return result;
  }

  close(): Promise<void> {
    this.closing ??= this.shutDown();
    return this.closing;
  }

  private async shutDown(): Promise<void> {
    this.closeController.abort();
    await this.channel.close();
  }
}
