/**
 * The short path of a plain put on a single node: it verifies that the key's old version is readable, and
 * proposes the put. command_submitter.ts decides which writes take it.
 *
 * Puts that queue behind another write are verified in groups, which is cheaper than one by one.
 *
 * Invariant: a put is verified before it is logged, and leaves the queue of proposals if that fails.
 */
import type { MaybePromise } from '../../foundation/record.ts';
import type { CommandResult, WriteCommand } from '../../kv/model/command.ts';
import type { CallOptions } from '../../service/service.ts';
import { GROUP_KEYS } from '../../storage/packed_keys.ts';
import type { Uses } from '../replication/replicator.ts';

type Host = Uses<'engine' | 'proposals' | 'readyLoop' | 'stateMachine' | 'writer'>;

export class PlainPuts {
  readonly #replicator: Host;
  /** The queued puts that are not verified yet, and their encoded forms. */
  #commands: WriteCommand[] = [];
  #encoded: Uint8Array[] = [];
  /** A group ends with the next flush, so its puts can share one reading of the clock. */
  #deadlineMs = 0;

  constructor(replicator: Host) {
    this.#replicator = replicator;
    replicator.proposals.beforeFlush = () => this.#verifyGroup();
  }

  /**
   * REQUIRES: `engine.checksGroups`, so that no read is asynchronous.
   * @throws KvError CLOSED, CORRUPT
   */
  propose(bytes: Uint8Array, command: WriteCommand, call?: CallOptions): MaybePromise<CommandResult> {
    const { engine, proposals, readyLoop, stateMachine, writer } = this.#replicator;
    this.#replicator.checkOpen();
    if (!proposals.queued || call?.borrowed === true || call?.timeoutMs !== undefined) {
      void engine.checkReadable(stateMachine.reads(command));
      return writer.propose(bytes, undefined, call, command);
    }
    if (this.#commands.length === GROUP_KEYS) this.#verifyGroup();
    if (this.#commands.length === 0) this.#deadlineMs = this.#replicator.deadline();
    this.#commands.push(command);
    this.#encoded.push(bytes);
    return readyLoop.propose(bytes, this.#deadlineMs, call, command);
  }

  #verifyGroup(): void {
    if (this.#commands.length === 0) return;
    const { engine, proposals, stateMachine } = this.#replicator;
    const commands = this.#commands;
    const encoded = this.#encoded;
    this.#commands = [];
    this.#encoded = [];
    const keys = commands.map(({ operation }) => operation.key);
    stateMachine.versionCache.expect(keys);
    engine.checkHeaders(
      keys.filter((_, i) => stateMachine.reads(commands[i]!).headers?.length === 1),
      (key, error) => proposals.withdraw(encoded[keys.indexOf(key)]!, error),
    );
  }
}
