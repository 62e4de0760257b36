/**
 * A tree and its state machine without a node: for tools that build a data directory from old data and log entries.
 *
 * Entries run through the same state machine as on a node, so the result is what a node would have.
 *
 * Invariants: entries come in log order without a gap; memory is bounded by the memtables; a full disk ends the work with NO_SPACE, where a node would wait for room.
 */
import type { Config } from '../../config.ts';
import { KvError } from '../../errors.ts';
import type { ApplyContext } from '../../kv/model/command.ts';
import { type KvState, StateMachine } from '../../kv/state_machine.ts';
import type { Ports, TimerHandle } from '../../ports.ts';
import { decodeConfiguration } from '../../raft/configuration.ts';
import { type Configuration, ENTRY_COMMAND, ENTRY_CONFIGURATION, type Entry } from '../../raft/types.ts';
import type { AppliedState, MaybePromise, StoredRecord } from '../../record.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { makeDurableDirectory } from '../../storage/disk/durable_directory.ts';
import { StorageEngine } from '../../storage/engine/engine.ts';
import { openTree } from '../../storage/open_tree.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import { EntryReader } from '../../wire/commands/entry_codec.ts';
import { decodeNodeState, encodeNodeState } from '../node_state.ts';
import { readsOf } from '../replication/entry_reads.ts';

const ROOM_CHECK_MS = 200;

export interface OfflineStoreOptions {
  readonly disk: Disk;
  /** The tree's directory. Nobody else uses it. */
  readonly path: string;
  readonly ports: Ports;
  readonly config: Config;
  /** Of the directory's first members; a tree that holds something knows better. */
  readonly configuration: Configuration;
}

/** Where the log of the new cluster begins. */
export interface Begun {
  readonly index: number;
  readonly term: number;
  readonly revision: number;
}

export class OfflineStore {
  readonly #options: OfflineStoreOptions;
  readonly #engine: StorageEngine;
  readonly #stateMachine: StateMachine;
  #index = 0;
  #term = 0;
  #configuration: Configuration;
  #failure: Error | undefined;

  private constructor(options: OfflineStoreOptions, engine: StorageEngine) {
    this.#options = options;
    this.#engine = engine;
    this.#stateMachine = new StateMachine({ engine, limits: options.config.limits });
    this.#configuration = options.configuration;
    engine.onFailure = (error) => {
      this.#failure ??= error;
    };
    engine.onDamage = engine.onFailure;
    if (engine.durable !== undefined) this.#adopt(engine.durable);
  }

  /** Opens the tree, or begins an empty one. @throws KvError CORRUPT, TREE_UNAVAILABLE; DiskError */
  static async open(options: OfflineStoreOptions): Promise<OfflineStore> {
    const { disk, path, ports, config } = options;
    await makeDurableDirectory(disk, path);
    const tree = await openTree(config.storage.tree, disk, path, ports, config.storage);
    return new OfflineStore(options, new StorageEngine({ config: config.storage, tree, ports }));
  }

  /** For reads. */
  get engine(): StorageEngine {
    return this.#engine;
  }
  /** The last entry that was applied. */
  get index(): number {
    return this.#index;
  }
  get term(): number {
    return this.#term;
  }
  get revision(): number {
    return this.#stateMachine.revision;
  }
  /** The store's clock. */
  get timeMs(): number {
    return this.#stateMachine.timeMs;
  }

  /** Replaces everything by the content of a snapshot. */
  async install(applied: AppliedState, records: AsyncIterable<StoredRecord[]>): Promise<void> {
    await this.#engine.install(applied, records);
    this.#adopt(applied);
  }

  /**
   * Applies an entry, or its commands up to the one that brings the store to `lastRevision`. Then an entry may end in its middle, and no other may follow.
   * @throws KvError CORRUPT when entries are missing before it; NO_SPACE, STORAGE_FAILED
   */
  async apply(entry: Entry, lastRevision = Number.POSITIVE_INFINITY): Promise<void> {
    const { index, term, kind, data } = entry;
    if (index !== this.#index + 1)
      throw new KvError('CORRUPT', `entry ${index} follows entry ${this.#index}: those between are missing`);
    if (this.#engine.behind) await this.#unlessFull(this.#caughtUp());
    if (kind === ENTRY_COMMAND) {
      const loading: MaybePromise<void> = this.#engine.load(readsOf(entry, this.#stateMachine));
      if (loading !== undefined) await loading;
      this.#applyCommands(entry, lastRevision);
    } else if (kind === ENTRY_CONFIGURATION) this.#configuration = decodeConfiguration(data);
    this.#index = index;
    this.#term = term;
    this.#engine.afterEntry(index, term, () => this.#capture(this.#stateMachine.captureState()));
    if (this.#failure !== undefined) throw this.#failure;
  }

  /**
   * Ends the work with the state with which a new cluster begins: `change` makes it from the present one. It stands for one more entry, in `term`, after which the new cluster's log begins (begin_log.ts).
   * @throws KvError NO_SPACE, STORAGE_FAILED; what `change` throws
   */
  async finish(
    configuration: Configuration,
    term: number,
    change: (state: KvState) => KvState,
  ): Promise<Begun> {
    const state = change(this.#stateMachine.captureState());
    const index = this.#index + 1;
    this.#configuration = configuration;
    await this.#unlessFull(this.#engine.checkpoint(index, term, () => this.#capture(state)));
    await this.close();
    return { index, term, revision: state.revision };
  }

  close(): Promise<void> {
    return this.#engine.close();
  }

  #adopt({ index, term, state }: AppliedState): void {
    const { kv, configuration } = decodeNodeState(state);
    this.#stateMachine.restore(kv);
    this.#configuration = configuration;
    this.#index = index;
    this.#term = term;
  }

  #capture(kv: KvState): Uint8Array {
    return encodeNodeState({ configuration: this.#configuration, kv });
  }

  #applyCommands({ index, term, data }: Entry, lastRevision: number): void {
    const stateMachine = this.#stateMachine;
    const reader = new EntryReader(data);
    let context: ApplyContext = { index, term, timeMs: reader.timeMs, limits: undefined };
    while (stateMachine.revision < lastRevision && reader.next()) {
      if (reader.limits !== context.limits) context = { ...context, limits: reader.limits };
      stateMachine.apply(context, decodeCommand(reader.bytes, reader.start, reader.end));
    }
  }

  async #caughtUp(): Promise<void> {
    while (this.#engine.behind && this.#failure === undefined) await this.#engine.caughtUp();
  }

  /** The engine waits for room as long as it takes; nobody makes any while a tool runs. */
  async #unlessFull(work: Promise<void>): Promise<void> {
    const { ports, path } = this.#options;
    let timer: TimerHandle | undefined;
    const full = new Promise<never>((_resolve, reject) => {
      timer = ports.timers.every(ROOM_CHECK_MS, () => {
        if (this.#engine.noSpace)
          reject(new KvError('NO_SPACE', `${path}: the disk has no room for the new directory`));
      });
    });
    // On a full disk it ends when the engine is closed, and nobody waits for it any more.
    work.catch(() => undefined);
    try {
      await Promise.race([work, full]);
    } catch (error) {
      throw this.#failure ?? error;
    } finally {
      timer?.cancel();
    }
  }
}
