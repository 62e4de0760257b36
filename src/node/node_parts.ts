/** A node's internal components, exposed read-only for simulator checks and metrics. */
import type { Forwarding } from './calls/forwarding.ts';
import type { Watches } from './calls/reads/watches.ts';
import type { MemberChecks } from './checks/member_checks.ts';
import type { DiskReserve } from './directory/disk_reserve.ts';
import type { NodeStorage } from './directory/node_storage.ts';
import type { ReplicationParts } from './replication/replication_parts.ts';

export interface NodeParts {
  readonly storage: NodeStorage;
  readonly replication: ReplicationParts;
  readonly watches: Watches;
  readonly forwarding: Forwarding;
  readonly diskReserve: DiskReserve;
  readonly checks: MemberChecks;
}
