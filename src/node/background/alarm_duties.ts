/**
 * The leader's two background jobs that raise cluster-wide alarms, like etcd's NOSPACE and CORRUPT.
 *
 * `syncSpaceAlarm` raises NOSPACE while no majority of voters has free space, and clears it afterwards. One
 * full node among three raises no alarm, because the other two can still commit. `compareHashes` asks every
 * node for a hash of its keys. It logs the nodes whose hash differs, and those that do not answer.
 *
 * Invariant: an alarm that an operator has raised is never changed.
 */
import { weighty } from '../../foundation/observability/logger.ts';
import type { Alarm, AlarmCommand } from '../../kv/model/command.ts';
import type { ClusterHash } from '../../wire/messages/maintenance_messages.ts';
import type { Uses } from '../replication/replicator.ts';

interface Maintenance {
  changeAlarmAsCluster(action: AlarmCommand['action'], alarm: Alarm): Promise<unknown>;
  clusterHash(): Promise<ClusterHash>;
}

type Host = Uses<'health' | 'raft' | 'stateMachine'>;

export const alarmDuties = (
  { stateMachine, raft, health, logger }: Host,
  maintenance: () => Maintenance,
) => ({
  syncSpaceAlarm(): Promise<unknown> | undefined {
    const raised = stateMachine.alarms.list.filter(({ type }) => type === 'nospace');
    const { raisesSpaceAlarm } = health.policy;
    const stale = raised.find(({ byNode, member }) => byNode && (!raisesSpaceAlarm || member !== raft.id));
    if (stale !== undefined) return maintenance().changeAlarmAsCluster('clear', stale);
    if (!raisesSpaceAlarm || raised.some(({ member }) => member === raft.id)) return undefined;
    return maintenance().changeAlarmAsCluster('raise', { type: 'nospace', member: raft.id, byNode: true });
  },

  async compareHashes(): Promise<void> {
    const { revision, differing, members } = await maintenance().clusterHash();
    const silent = members.filter(({ hash }) => hash === undefined).map(({ id }) => id);
    if (differing.length > 0)
      logger.warn(
        'data inconsistency: key hashes differ between nodes',
        weighty('KVORUM_DATA_AT_RISK', { revision, nodes: differing.join() }),
      );
    if (silent.length > 0)
      logger.warn('corruption check incomplete: some nodes returned no hash', {
        revision,
        nodes: silent.join(),
      });
  },
});
