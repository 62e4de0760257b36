/**
 * What the leader does about the health of the store: raises and takes back the alarm NOSPACE, compares what the nodes hold from time to time, has quotas counted (quota_count.ts), and looks
 * after the members.
 *
 * NOSPACE is raised while no majority of the voters has room (cluster_room.ts). A node whose disk is full raises none by itself: the others can go on without it, and its health tells.
 *
 * Invariants: one change of an alarm and one comparison are under way at most; alarms that somebody else has raised are left alone.
 */

import type { Alarm, AlarmCommand } from '../../kv/model/maintenance_command.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Clock } from '../../ports.ts';
import type { ClusterHash } from '../../wire/messages/maintenance_messages.ts';
import type { ClusterRoom } from './cluster_room.ts';

export interface MaintenanceDutiesOptions {
  readonly nodeId: number;
  readonly stateMachine: StateMachine;
  readonly clock: Clock;
  readonly room: ClusterRoom;
  readonly changeAlarm: (action: AlarmCommand['action'], alarm: Alarm) => Promise<unknown>;
  /** 0: never. */
  readonly hashIntervalMs: number;
  readonly compare: () => Promise<ClusterHash>;
  /** Goes on with what quotas have to have counted. */
  readonly countQuotas: () => void;
  /** Replaces dead members, and sees to who leads (member_duties.ts). */
  readonly members: { run(): void };
  readonly warn: (message: string, facts: Record<string, unknown>) => void;
}

export class MaintenanceDuties {
  readonly #options: MaintenanceDutiesOptions;
  #changing = false;
  #comparing = false;
  #comparedMs: number;

  constructor(options: MaintenanceDutiesOptions) {
    this.#options = options;
    this.#comparedMs = options.clock.monotonicMs();
  }

  /** No majority has room: what needs some is refused before it is logged. */
  get clusterIsFull(): boolean {
    return this.#options.room.isShort;
  }

  /** Called several times a second while this node leads. */
  run(): void {
    this.#options.room.run();
    this.#followRoom();
    this.#options.countQuotas();
    this.#options.members.run();
    const { clock, hashIntervalMs } = this.#options;
    if (hashIntervalMs === 0 || this.#comparing) return;
    if (clock.monotonicMs() - this.#comparedMs < hashIntervalMs) return;
    this.#comparing = true;
    void this.#compare().finally(() => {
      this.#comparing = false;
      this.#comparedMs = clock.monotonicMs();
    });
  }

  #followRoom(): void {
    const { stateMachine, room, nodeId, changeAlarm, warn } = this.#options;
    if (this.#changing) return;
    const own: Alarm = { type: 'nospace', member: nodeId, byNode: true };
    const raised = stateMachine.alarms.list.filter(({ type, byNode }) => type === 'nospace' && byNode);
    const full = room.isShort;
    const stale = raised.find(({ member }) => !full || member !== nodeId);
    const missing =
      full && !stateMachine.alarms.list.some(({ type, member }) => type === 'nospace' && member === nodeId);
    if (stale === undefined && !missing) return;
    this.#changing = true;
    const change = stale === undefined ? changeAlarm('raise', own) : changeAlarm('clear', stale);
    change
      .catch((error: unknown) => warn('an alarm could not be changed; trying again', { error }))
      .finally(() => {
        this.#changing = false;
      });
  }

  async #compare(): Promise<void> {
    const { compare, warn } = this.#options;
    try {
      const { revision, differing, members } = await compare();
      const silent = members.filter(({ hash }) => hash === undefined).map(({ id }) => id);
      if (differing.length > 0) warn('nodes hold different data', { revision, nodes: differing.join() });
      if (silent.length > 0) warn('nodes gave no hash', { revision, nodes: silent.join() });
    } catch (error) {
      warn('the nodes could not be compared; trying again', { error });
    }
  }
}
