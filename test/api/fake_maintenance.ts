/** The maintenance methods of the fake service. They record each call and return fixed data. */

import type { Alarm, AlarmCommand } from '../../src/kv/model/command.ts';
import { formatPrefix } from '../../src/kv/quotas.ts';
import type { WorkRequest, WorkResponse } from '../../src/layer_rules/queue/work_codec.ts';
import type { CallOptions, QuotaService, SnapshotStream, UpgradeService } from '../../src/service/service.ts';
import type { LogPage, LogPageRequest } from '../../src/wire/client/log_page_codec.ts';
import type {
  ReclaimPlan,
  ReclaimPoll,
  ReclaimScope,
  ReclaimStatus,
} from '../../src/wire/client/reclaim_codec.ts';
import type {
  AlarmsResponse,
  ClusterHash,
  CompactRequest,
  HashRequest,
  KeyHash,
  QuotaUsage,
  UpgradeStatus,
} from '../../src/wire/messages/maintenance_messages.ts';

export const SAMPLE_HASH: KeyHash = {
  revision: 7,
  compactRevision: 3,
  hash: '0123456789abcdef'.repeat(4),
  versions: 12,
};
export const SAMPLE_CHUNKS = [100_000, 1, 70_000].map((size, at) => new Uint8Array(size).fill(at + 1));
export const SAMPLE_ALARM: Alarm = { type: 'nospace', member: 2, byNode: true };

const NOW_MS = 1_700_000_000_000;
const LIMITS = { maxBytes: 1_000, maxKeys: 0, maxRequestsPerSecond: 5 };
export const SAMPLE_QUOTAS: QuotaUsage[] = [
  { prefix: Uint8Array.of(1), ...LIMITS, counted: false, bytes: 0, keys: 0 },
  { prefix: Uint8Array.of(1, 97, 255), ...LIMITS, counted: true, bytes: 70_000, keys: 3 },
];

export const SAMPLE_UPGRADE: UpgradeStatus = {
  level: 1,
  knownLevel: 2,
  members: [
    { id: 1, peerAddress: 'a:1', release: '0.3.0', level: 2, problem: '' },
    { id: 2, peerAddress: 'b:1', release: '', level: 0, problem: 'no answer' },
  ],
  heldBack: ['something new'],
  waitingFor: 'node 2',
};

export abstract class FakeMaintenance {
  readonly quotas: QuotaService = {
    set: async (prefix, { maxBytes, maxKeys, maxRequestsPerSecond }) => {
      await this.recordCall(
        `quotas.set ${formatPrefix(prefix)} ${maxBytes} ${maxKeys} ${maxRequestsPerSecond}`,
      );
      return 8;
    },
    remove: async (prefix) => {
      await this.recordCall(`quotas.remove ${formatPrefix(prefix)}`);
      return 9;
    },
    list: async () => {
      await this.recordCall('quotas.list');
      return { revision: 5, quotas: SAMPLE_QUOTAS };
    },
    inForce: () => [],
  };

  readonly upgrade: UpgradeService = {
    status: async () => {
      await this.recordCall('upgrade.status');
      return SAMPLE_UPGRADE;
    },
    finish: async () => {
      await this.recordCall('upgrade.finish');
      return { ...SAMPLE_UPGRADE, level: 2, heldBack: [], waitingFor: '' };
    },
  };

  async work({ changes }: WorkRequest): Promise<WorkResponse> {
    await this.recordCall('work');
    return { nowMs: NOW_MS, applied: changes.map(() => false), jobs: [] };
  }

  async queueActivity(): Promise<undefined> {
    await this.recordCall('queueActivity');
    return undefined;
  }

  async clocks(): Promise<{ storeMs: number; wallMs: number }> {
    return { storeMs: NOW_MS, wallMs: NOW_MS };
  }

  /** Records a call. */
  protected abstract recordCall(name: string): Promise<void> | undefined;

  async compact({ revision, physical }: CompactRequest): Promise<number> {
    await this.recordCall(`compact ${revision}${physical ? ' physical' : ''}`);
    return Math.min(revision + 1, Number.MAX_SAFE_INTEGER);
  }

  async reclaim(scope: ReclaimScope): Promise<ReclaimPlan> {
    await this.recordCall(`reclaim ${scope}`);
    return { run: 9, index: 8, compactRevision: 7 };
  }

  async reclaimMember({ member }: ReclaimPoll): Promise<ReclaimStatus> {
    await this.recordCall(`reclaimMember ${member}`);
    return {
      step: 'ended',
      doneBytes: 3,
      leftBytes: 0,
      beforeBytes: 2,
      afterBytes: 1,
      problem: '',
      copies: [],
    };
  }

  async hash({ revision, compactRevision }: HashRequest): Promise<KeyHash> {
    await this.recordCall(`hash ${revision} ${compactRevision}`);
    return SAMPLE_HASH;
  }

  async clusterHash(): Promise<ClusterHash> {
    await this.recordCall('clusterHash');
    const members = [
      { id: 1, hash: SAMPLE_HASH, problem: '' },
      { id: 2, hash: { ...SAMPLE_HASH, hash: 'f'.repeat(64) }, problem: '' },
      { id: 3, hash: undefined, problem: 'UNAVAILABLE: gone' },
    ];
    return { revision: 7, compactRevision: 3, members, differing: [1, 2] };
  }

  async archiveLog({ from }: LogPageRequest): Promise<LogPage> {
    await this.recordCall(`archiveLog ${from}`);
    const entry = { index: from, term: 2, kind: 0, data: Uint8Array.of(1, 2, 3) } as const;
    return {
      ...{ clusterId: '7', node: 1, members: 3, firstIndex: 2, previousTerm: 1, appliedIndex: from },
      ...{ revision: 5, timeMs: 1_000, entries: [entry], lineage: { terms: [] } },
    };
  }

  async snapshot(_options?: CallOptions): Promise<SnapshotStream> {
    await this.recordCall('snapshot');
    const parts = SAMPLE_CHUNKS;
    async function* chunks(): AsyncGenerator<Uint8Array> {
      yield* parts;
    }
    const sizeBytes = parts.reduce((sum, { length }) => sum + length, 0);
    const withTrailer = () => ({ sizeBytes, chunks: chunks() });
    return { revision: 7, sizeBytes, chunks: chunks(), withTrailer };
  }

  async readBarrier(): Promise<number> {
    await this.recordCall('readBarrier');
    return 5;
  }

  async alarms(): Promise<AlarmsResponse> {
    await this.recordCall('alarms');
    return { revision: 5, alarms: [SAMPLE_ALARM] };
  }

  async changeAlarm(action: AlarmCommand['action'], alarm: Alarm): Promise<AlarmsResponse> {
    await this.recordCall(`${action} ${alarm.type} ${alarm.member}${alarm.byNode ? ' by a node' : ''}`);
    return { revision: 5, alarms: action === 'raise' ? [alarm] : [] };
  }
}
