/**
 * State machines whose engines are driven as in a real node: reads are prefetched before each entry, and full
 * memtables are flushed to a tree.
 */

import { realPorts } from '../../src/foundation/real_ports.ts';
import type { Command, CommandResult } from '../../src/kv/model/command.ts';
import type { StateMachineLimits } from '../../src/kv/model/limits.ts';
import { StateMachine } from '../../src/kv/state_machine.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { StorageEngine } from '../../src/storage/engine/engine.ts';
import type { KvEngine, LoadRequest } from '../../src/storage/engine/engine_port.ts';
import { MemtablePool } from '../../src/storage/memtable/memtable.ts';
import { TablesTree } from '../../src/storage/tables/tables_tree.ts';
import type { Tree } from '../../src/storage/tree.ts';
import { KEPT_RESULTS } from '../../src/wire/commands/result_codec.ts';
import { LIMITS } from './commands.ts';
import type { PlainEngine } from './plain_engine.ts';

export const MIB = 1024 * 1024;
export const ports = realPorts();
export const STATE = new Uint8Array(1);

export function createEngine(tree: Tree, maxLoadedBytes?: number): StorageEngine {
  return new StorageEngine({
    config: { memtableSizeBytes: MIB, maxFrozenMemtables: 2 },
    tree,
    ports,
    pool: new MemtablePool({ sizeBytes: 256 * 1024 }, 3),
    ...(maxLoadedBytes !== undefined && { maxLoadedBytes }),
  });
}

export function tablesTree(): Promise<TablesTree> {
  return TablesTree.open({ disk: new MemoryDisk(), path: '/tree', ports });
}

/** Merges the reads of all commands in an entry into one load request. */
function mergeReads(
  machine: StateMachine,
  commands: readonly Command[],
  limits: StateMachineLimits,
): LoadRequest {
  const requests = commands.map((command) => {
    const { keys, headers = [], ranges, older = [], naming = [] } = machine.reads(command, limits);
    return { keys: [...keys], headers: [...headers], ranges, older, naming };
  });
  return {
    keys: requests.flatMap(({ keys }) => keys),
    headers: requests.flatMap(({ headers }) => headers),
    wantsValue: machine.writer.needsPrevious ? (key) => machine.writer.isWatched(key) : undefined,
    ranges: requests.flatMap(({ ranges }) => ranges),
    older: requests.flatMap(({ older }) => older),
    naming: requests.flatMap(({ naming }) => naming),
  };
}

/** A state machine whose engine is driven as in a real node. */
export class Member {
  readonly engine: StorageEngine | PlainEngine;
  readonly machine: StateMachine;
  index = 0;
  private readonly limits: StateMachineLimits;

  /** @param limits the limits recorded in each log entry */
  constructor(
    engine: StorageEngine | PlainEngine,
    limits: StateMachineLimits = LIMITS,
    versionCacheBytes = 0,
  ) {
    this.engine = engine;
    this.limits = limits;
    this.machine = new StateMachine({
      results: KEPT_RESULTS,
      engine: engine satisfies KvEngine,
      limits,
      versionCacheBytes,
    });
  }

  async entry(commands: readonly Command[], timeMs: number): Promise<CommandResult[]> {
    const { engine, machine, limits } = this;
    if (engine instanceof StorageEngine) await engine.load(mergeReads(machine, commands, limits));
    this.index++;
    const context = { index: this.index, term: 1, timeMs, limits };
    const results = commands.map((command) => machine.apply(context, command));
    if (engine instanceof StorageEngine) engine.afterEntry(this.index, 1, () => STATE);
    return results;
  }

  async checkpoint(): Promise<void> {
    if (this.engine instanceof StorageEngine) await this.engine.checkpoint(this.index, 1, () => STATE);
  }

  async close(): Promise<void> {
    if (this.engine instanceof StorageEngine) await this.engine.close();
  }
}

/** Limits high enough for the memory tests. */
export const HIGH_LIMITS = {
  ...LIMITS,
  maxValueBytes: MIB,
  maxCommandBytes: 16 * MIB,
  maxDeleteRangeKeys: 1_000,
  maxTxnOperations: 1_000,
};

/** Returns the name of the nth key. */
export const name = (n: number): string => `k${String(n).padStart(5, '0')}`;
