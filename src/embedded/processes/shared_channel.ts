/**
 * The channel of a shared store: it goes through the socket while this process is a guest, and calls the node
 * directly once it is the owner.
 *
 * Invariants:
 * - Writes keep their order across a takeover: direct ones wait until those sent through the socket have
 *   ended.
 * - Watches that were opened through the socket stay there.
 */

import { getMany } from '../../client/requests/get_many.ts';
import type { CallByName, Channel, ChannelOptions } from '../../client/types/channel.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { Command, CommandResult } from '../../kv/model/command.ts';
import type { EmbeddedChannel } from '../embedded_channel.ts';

type Complete = Channel & { readonly [Name in 'call' | 'snapshot' | 'startRevision']: object };

export class SharedChannel implements Channel {
  readonly needsSession = false;
  getValue?: NonNullable<Channel['getValue']>;
  hasWritten = false;
  #target: Complete;
  /** Writes and start revisions that have not ended. */
  #pending = 0;
  /** The calls that wait for the switch to the node, in order. */
  #held: (() => void)[] | undefined;
  #onIdle: (() => void)[] = [];
  readonly close: () => Promise<void>;

  /** REQUIRES: `target` needs no session, and has the optional calls except `getValue`. */
  constructor(target: Channel, close: () => Promise<void>) {
    this.#target = target as Complete;
    this.close = close;
    if (target.getValue !== undefined) this.getValue = target.getValue.bind(target);
  }

  get busy(): boolean {
    return this.#pending > 0;
  }

  /** Resolves when the writes made so far have ended, if no more are made. */
  async idle(): Promise<void> {
    while (this.busy) await new Promise<void>((resolve) => this.#onIdle.push(resolve));
  }

  switchTo(direct: EmbeddedChannel): void {
    const held: (() => void)[] = [];
    const finish = (): void => {
      this.#target = direct;
      this.getValue = direct.getValue.bind(direct);
      this.#held = undefined;
      for (const send of held) send();
    };
    if (!this.busy) finish();
    else {
      this.#held = held;
      this.#onIdle.unshift(finish);
    }
  }

  write(command: Uint8Array, options: ChannelOptions, decoded?: Command): MaybePromise<CommandResult> {
    this.hasWritten = true;
    if (this.#held !== undefined) return this.#holdWrite(this.#held, command, options);
    return this.#count(this.#target.write(command, options, decoded));
  }

  /** A separate method, so that `write` allocates no closure context. */
  #holdWrite(held: (() => void)[], command: Uint8Array, options: ChannelOptions): Promise<CommandResult> {
    return hold(held, () => this.write(command, options));
  }

  readonly startRevision: NonNullable<Channel['startRevision']> = (...call) =>
    this.#held === undefined
      ? this.#count(this.#target.startRevision(...call))
      : hold(this.#held, () => this.startRevision(...call));

  readonly call: CallByName = (name, args, options) => this.#target.call(name, args, options);
  readonly get: Channel['get'] = (request, options) => this.#target.get(request, options);
  readonly getMany: Channel['getMany'] = (request, options) => getMany(this.#target, request, options);
  readonly scan: Channel['scan'] = (request, options) => this.#target.scan(request, options);
  readonly range: Channel['range'] = (request, options) => this.#target.range(request, options);
  readonly watch: Channel['watch'] = (request, options) => this.#target.watch(request, options);
  readonly snapshot: Channel['snapshot'] = (options) => this.#target.snapshot(options);

  #count<T>(result: MaybePromise<T>): MaybePromise<T> {
    if (result instanceof Promise) {
      this.#pending++;
      result.then(this.#ended, this.#ended);
    }
    return result;
  }

  readonly #ended = (): void => {
    if (--this.#pending > 0 || this.#onIdle.length === 0) return;
    for (const notify of this.#onIdle.splice(0)) notify();
  };
}

function hold<T>(held: (() => void)[], send: () => MaybePromise<T>): Promise<T> {
  return new Promise((resolve) => held.push(() => resolve((async () => send())())));
}
