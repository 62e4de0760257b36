/**
 * Records every committed change of the tuple keys below one prefix, whose values are JSON.
 *
 * A client's watch has gaps, because compaction overtakes it while its node is away. This history watches
 * inside every node instead, and takes each revision from the first node that applies it.
 *
 * Invariant: the history has no gap. If all nodes have compacted its next revision, it ends there.
 */

import { decodeTuple } from '../../../../src/foundation/encoding/tuple_format.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { TimerHandle } from '../../../../src/foundation/ports.ts';
import { USER_SPACE_END, USER_SPACE_START, userKey } from '../../../../src/kv/model/keyspace.ts';
import type { KvorumNode } from '../../../../src/node/node.ts';
import { INTERNAL_IDENTITY } from '../../../../src/service/identity.ts';
import type { WatchHandle } from '../../../../src/service/service.ts';
import type { World } from '../../../../src/sim/world.ts';
import type { WatchBatch } from '../../../../src/wire/messages/messages.ts';
import type { Commit, KeyChange } from '../events/commits.ts';

/** Shorter than an election, so a node is watched before it can commit. */
const POLL_MS = 50;

export class CommitHistory {
  readonly commits: Commit[] = [];
  /** The history is complete up to this revision. */
  revision = 0;
  readonly #world: World;
  readonly #prefix: string;
  readonly #watches = new Map<KvorumNode, WatchHandle>();
  readonly #timer: TimerHandle;

  /** REQUIRES: no key below `prefix` has been written yet. */
  constructor(world: World, prefix: string) {
    this.#world = world;
    this.#prefix = prefix;
    this.revision = this.#newestRevision();
    this.#timer = world.ports.timers.every(POLL_MS, () => this.#watchNodes());
    this.#watchNodes();
  }

  /** Whether no running node can continue the history. */
  get isCut(): boolean {
    return this.#nodes().every((node) => !this.#canContinue(node));
  }

  /** The latest time of the store that a running node has applied. */
  get timeMs(): number {
    return Math.max(0, ...this.#nodes().map(({ parts }) => parts.storage.stateMachine.timeMs));
  }

  /** Ends the history. Returns whether it has all that a node had applied at the call. */
  async finish(): Promise<boolean> {
    const newest = this.#newestRevision();
    await this.#world.until(() => this.revision >= newest || this.isCut, 'the history of commits');
    this.#timer.cancel();
    for (const node of this.#nodes()) this.#watches.get(node)?.cancel();
    return this.revision >= newest;
  }

  #newestRevision(): number {
    return Math.max(0, ...this.#nodes().map(({ parts }) => parts.storage.stateMachine.revision));
  }

  #nodes(): KvorumNode[] {
    return [...this.#world.nodes.values()].flatMap(({ node, isUp }) => (isUp && node ? [node] : []));
  }

  #canContinue(node: KvorumNode): boolean {
    return node.parts.storage.stateMachine.oldestWatchable <= this.revision + 1;
  }

  #watchNodes(): void {
    const nodes = this.#nodes();
    for (const node of this.#watches.keys()) if (!nodes.includes(node)) this.#watches.delete(node);
    for (const node of nodes) {
      if (this.#watches.has(node) || !this.#canContinue(node)) continue;
      const request = {
        start: USER_SPACE_START,
        end: USER_SPACE_END,
        fromRevision: this.revision + 1,
        prevKv: false,
      };
      const sink = { deliver: this.#deliver, end: (): void => void this.#watches.delete(node) };
      try {
        this.#watches.set(node, node.parts.watches.start(request, sink, { identity: INTERNAL_IDENTITY }));
      } catch (error) {
        // A node that is stopping or busy refuses the watch. The next poll retries.
        if (!(error instanceof KvError)) throw error;
      }
    }
  }

  readonly #deliver = ({ revision, events }: WatchBatch): boolean => {
    const own = events.filter(
      ({ record }) =>
        record.modRevision > this.revision &&
        userKey(record.key).toString('latin1', 0, this.#prefix.length) === this.#prefix,
    );
    for (const [revision, group] of Map.groupBy(own, ({ record }) => record.modRevision)) {
      const changes = group.map(
        ({ type, record }): KeyChange => ({
          parts: decodeTuple(userKey(record.key).subarray(this.#prefix.length))!.map(String),
          value: type === 'put' ? JSON.parse(Buffer.from(record.value).toString()) : undefined,
        }),
      );
      this.commits.push({ revision, byMs: this.timeMs, changes });
    }
    this.revision = Math.max(this.revision, revision);
    return true;
  };
}
