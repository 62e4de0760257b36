/**
 * The leader's maintenance tasks: raising and clearing the NOSPACE alarm, periodic hash comparison between
 * nodes, quota counting (quota_service.ts) and member management.
 *
 * NOSPACE is active while no majority of voters has free space (cluster_space.ts). A single full node reports
 * that only in its health status, because the others can continue without it.
 *
 * Invariants:
 * - At most one alarm change and one hash comparison are in flight.
 * - Manually raised alarms are never changed.
 */

import { weighty } from '../../foundation/observability/logger.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { Alarm, AlarmCommand } from '../../kv/model/command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { ClusterHash } from '../../wire/messages/maintenance_messages.ts';
import type { ClusterSpace } from './cluster_space.ts';

interface MaintenanceDutiesOptions {
  readonly nodeId: number;
  readonly stateMachine: StateMachine;
  readonly clock: Clock;
  readonly clusterSpace: ClusterSpace;
  readonly changeAlarm: (action: AlarmCommand['action'], alarm: Alarm) => Promise<unknown>;
  /** Interval between hash comparisons. 0 disables them. */
  readonly hashIntervalMs: number;
  readonly compare: () => Promise<ClusterHash>;
  /** Advances pending quota usage counts. */
  readonly countQuotas: () => void;
  /** Replaces dead members and handles leader placement. */
  readonly members: { run(): void };
  readonly warn: (message: string, fields: Record<string, unknown>) => void;
}

export class MaintenanceDuties {
  readonly #options: MaintenanceDutiesOptions;
  #alarmChangePending = false;
  #comparing = false;
  #lastCompareMs: number;

  constructor(options: MaintenanceDutiesOptions) {
    this.#options = options;
    this.#lastCompareMs = options.clock.monotonicMs();
  }

  /** Called several times a second on the leader. */
  run(): void {
    this.#options.clusterSpace.run();
    this.#syncSpaceAlarm();
    this.#options.countQuotas();
    this.#options.members.run();
    const { clock, hashIntervalMs } = this.#options;
    if (hashIntervalMs === 0 || this.#comparing) return;
    if (clock.monotonicMs() - this.#lastCompareMs < hashIntervalMs) return;
    this.#comparing = true;
    void this.#compare().finally(() => {
      this.#comparing = false;
      this.#lastCompareMs = clock.monotonicMs();
    });
  }

  #syncSpaceAlarm(): void {
    const { stateMachine, clusterSpace, nodeId, changeAlarm, warn } = this.#options;
    if (this.#alarmChangePending) return;
    const ownAlarm: Alarm = { type: 'nospace', member: nodeId, byNode: true };
    const raised = stateMachine.alarms.list.filter(({ type, byNode }) => type === 'nospace' && byNode);
    const full = clusterSpace.quorumLacksSpace;
    const stale = raised.find(({ member }) => !full || member !== nodeId);
    const missing =
      full && !stateMachine.alarms.list.some(({ type, member }) => type === 'nospace' && member === nodeId);
    if (stale === undefined && !missing) return;
    this.#alarmChangePending = true;
    const change = stale === undefined ? changeAlarm('raise', ownAlarm) : changeAlarm('clear', stale);
    change
      .catch((error: unknown) => warn('failed to raise or clear an alarm; retrying', { error }))
      .finally(() => {
        this.#alarmChangePending = false;
      });
  }

  async #compare(): Promise<void> {
    const { compare, warn } = this.#options;
    try {
      const { revision, differing, members } = await compare();
      const silent = members.filter(({ hash }) => hash === undefined).map(({ id }) => id);
      if (differing.length > 0)
        warn(
          'data inconsistency: key hashes differ between nodes',
          weighty('KVORUM_DATA_AT_RISK', { revision, nodes: differing.join() }),
        );
      if (silent.length > 0)
        warn('corruption check incomplete: some nodes returned no hash', { revision, nodes: silent.join() });
    } catch (error) {
      warn('corruption check failed to compare the hashes of the nodes; retrying', { error });
    }
  }
}
