/**
 * A simulated machine on which an application runs a replica, wired as in open_replica.ts.
 *
 * Invariants:
 * - The disk outlasts the processes, of which at most one runs at a time.
 * - Each process is a client of the world, so the faults of client links reach it.
 */
import { createStore } from '../../../../src/client/store.ts';
import type { Channel } from '../../../../src/client/types/channel.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { ApplicationReplica } from '../../../../src/embedded/replica/application_replica.ts';
import { ReplicaChannel } from '../../../../src/embedded/replica/replica_channel.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { SimDisk } from '../../../../src/sim/machines/sim_disk.ts';
import { traceLogger } from '../../../../src/sim/machines/sim_node.ts';
import type { StreamFault } from '../../../../src/sim/machines/streams.ts';
import { tracedChannel } from '../../../../src/sim/machines/traced_channel.ts';
import type { ClientOptions, SimClient, World } from '../../../../src/sim/world.ts';
import type { LossRule } from '../../../../src/storage/disk/memory_disk.ts';
import type { Engine } from '../../../../src/storage/engine/engine_port.ts';
import type { ReplicaEnd } from '../guarantees/replica_check.ts';
import { describeRecord, forEachRecord } from '../invariants/equal_state.ts';

interface SimReplicaOptions extends ClientOptions {
  readonly maxStaleMs: number;
  /** Called when the open replica has installed a snapshot. */
  onInstalled(): void;
}

export class SimReplica {
  readonly disk: SimDisk;
  readonly #world: World;
  #client: SimClient | undefined;
  #open: { readonly replica: ApplicationReplica; readonly channel: Channel } | undefined;

  constructor(world: World, lane: string) {
    this.#world = world;
    this.disk = new SimDisk({ lane, random: world.random.fork(`disk of ${lane}`), trace: world.trace });
  }

  /** REQUIRES: `open` was called. */
  get process(): SimClient['process'] {
    return this.#client!.process;
  }

  get isOpen(): boolean {
    return this.#open !== undefined;
  }

  /** Whether the leader has dropped the next entry that the open replica needs. */
  get isBehindLog(): boolean {
    const firstIndex = this.#world.leader()?.node?.parts.replication.log.firstIndex() ?? 0;
    return this.#open !== undefined && firstIndex > this.#open.replica.copy.index + 1;
  }

  /** Why the open replica has ended, if it has. */
  get failure(): KvError | undefined {
    return this.#open?.replica.copy.failure;
  }

  /**
   * Starts a process that opens the replica. Returns whether that took a snapshot. Never settles if the
   * process ends first.
   * @throws KvError as `ApplicationReplica.open`
   */
  async open(name: string, options: SimReplicaOptions): Promise<boolean> {
    const world = this.#world;
    this.#client = world.client(name, options);
    const { cluster, ports, process } = this.#client;
    const welcome = await cluster.firstWelcome(ports.clock.monotonicMs() + cluster.timeoutMs);
    const config = { ...world.config, limits: { ...world.config.limits, ...welcome.limits } };
    let lastCopyBegan: 'opening' | 'open' | undefined;
    const info = (message: string): void => {
      if (message.startsWith('copying')) lastCopyBegan = this.isOpen ? 'open' : 'opening';
      if (message.startsWith('copied') && lastCopyBegan === 'open') options.onInstalled();
    };
    const logger = { ...traceLogger(world.trace, name), info };
    const parts = { disk: this.disk.view(process), path: 'replica', config, ports, logger, cluster };
    const replica = await ApplicationReplica.open({ ...parts, maxStaleMs: options.maxStaleMs });
    replica.copy.engine.readPace = world.readPacer?.paceOn(ports.timers);
    this.#open = { replica, channel: new ReplicaChannel(replica, cluster, config.limits.maxSessionResults) };
    return lastCopyBegan !== undefined;
  }

  /** Returns a store for one of the callers that share the open replica. */
  store(name: string, overhear: (channel: Channel) => Channel): Store {
    const { trace, config } = this.#world;
    const { limits } = config;
    const channel = overhear(tracedChannel(this.#open!.channel, trace, name));
    const { ports } = this.#client!;
    return createStore({ channel, limits, ports, maxSessionResults: limits.maxSessionResults });
  }

  /** Replaces the fault on the links between the current process and every node. */
  setLinks(fault: StreamFault): void {
    for (const id of this.#world.nodes.keys())
      this.#world.setClientLink(this.#client!.name, id, 'both', fault);
  }

  /** Closes the open replica gracefully, and ends the process. */
  async close(): Promise<void> {
    await this.#open!.channel.close();
    this.crash('process');
  }

  /** Ends the process. See `World.crash`. */
  crash(rule: LossRule | 'process'): void {
    const { process, name } = this.#client!;
    this.#open = undefined;
    this.#world.trace.add('fault', name, `crash ${rule}`);
    process.kill();
    this.#world.streams.processEnded(process, rule !== 'process');
    if (rule === 'process') this.disk.processEnded();
    else this.disk.crash(rule);
  }

  /**
   * Reads all records of the open replica and of the leader, at the replica's revision.
   * @throws KvError if either cannot be read at the moment, or the replica is below `minRevision`.
   */
  async readEnd(minRevision: number): Promise<ReplicaEnd> {
    const { replica } = this.#open!;
    const { engine, stateMachine } = replica.copy;
    await replica.whenReadable(
      { level: 'linearizable', minRevision, revision: 0 },
      undefined,
      () => undefined,
    );
    const { revision } = stateMachine;
    const leader = this.#world.leader()?.node?.parts.storage;
    if (leader === undefined || leader.stateMachine.revision < revision)
      throw new KvError('NO_LEADER', `no leader has revision ${revision}`);
    const rows = await rowsOf(engine, revision);
    const clusterRows = await rowsOf(leader.engine, revision);
    if (Math.max(stateMachine.compactRevision, leader.stateMachine.compactRevision) > revision)
      throw new KvError('COMPACTED', `revision ${revision} was compacted during the comparison`);
    return { name: this.#client!.name, revision, rows, clusterRows };
  }
}

async function rowsOf(engine: Engine, revision: number): Promise<string[]> {
  const rows: string[] = [];
  await forEachRecord(engine, revision, (record) => rows.push(describeRecord(record)));
  return rows;
}
