/**
 * `GET /v1/cluster`: what `kvorum top --json` prints, with alarms and the state of the continuous backup.
 *
 * Invariant: only rates and the roles of silent members rest on an earlier request.
 */
import * as z from 'zod';
import { KvError } from '../../../foundation/errors.ts';
import { backupProgressOf } from '../../../service/backup_progress.ts';
import { type ClusterSample, viewOf } from '../../../service/cluster_view.ts';
import type { CallOptions, Service } from '../../../service/service.ts';
import { component, count } from '../routing/components.ts';
import { jsonRoute, type Route } from '../routing/route.ts';

/** The member list waits for a leader, and the answer matters most when there is none. */
const MEMBERS_TIMEOUT_MS = 1_000;
/** A rate over a shorter time is noise, and one over a longer time is no longer current. */
const RATE_SPAN_MS = { min: 1_000, max: 60_000 };

interface TimedSample extends ClusterSample {
  readonly atMs: number;
}

/** Each node's last two samples, the newest first. All callers share them. */
const earlierSamples = new WeakMap<Service, readonly TimedSample[]>();

const rate = z
  .number()
  .optional()
  .describe('Absent unless this route was also asked within the last minute.');
const latency = z.number().optional().describe('Over the last 10 to 20 seconds; absent without calls.');
const Member = z.object({
  id: count,
  role: z.enum(['leader', 'voter', 'learner', 'spare']),
  isUp: z.boolean().describe('Whether the member answered the responding node.'),
  health: z.string().describe('`ok`, `down`, or the reason why the node rejects writes.'),
  lag: count.optional().describe('Committed entries that the member lacks. Absent without a leader.'),
  writesPerSecond: rate,
  readsPerSecond: rate,
  watchEventsPerSecond: rate,
  failuresPerSecond: rate,
  writeP50Ms: latency,
  writeP99Ms: latency,
  readP50Ms: latency,
  readP99Ms: latency,
  dataBytes: count.optional(),
  memoryBytes: count.optional(),
  version: z.string().optional(),
  clients: z.string().describe('The client address.'),
});
const Cluster = component(
  'Cluster',
  z.object({
    node: count.describe('The ID of the responding node.'),
    clusterId: z.string(),
    leader: count.describe("The leader's ID, or 0 if none answered."),
    term: count,
    revision: count,
    nodes: z.array(Member),
    alarms: z.array(z.string()).describe('The types of the active alarms.'),
    notes: z.array(z.string()).describe('Warnings about alarms, an unfinished import and dead members.'),
    backup: z
      .object({ lagEntries: count.describe('An upper bound.'), silentMs: z.number() })
      .optional()
      .describe('The worst of the continuous backups that have contacted a node in the last 15 minutes.'),
  }),
);

async function membersOf(service: Service, options: CallOptions): Promise<ClusterSample['members']> {
  try {
    return (await service.members({ ...options, timeoutMs: MEMBERS_TIMEOUT_MS })).members;
  } catch (error) {
    if (!(error instanceof KvError && error.retryable)) throw error;
    const earlier = earlierSamples.get(service)?.[0]?.members;
    return service.knownMembers().map(({ id, clientAddress }) => {
      const role = earlier?.find((member) => member.id === id)?.role;
      return { id, clientAddress, ...(role && { role }) };
    });
  }
}

export const CLUSTER_ROUTE: Route = jsonRoute({
  operationId: 'getCluster',
  method: 'GET',
  path: '/v1/cluster',
  summary: 'Returns the health, lag and load of every member. Needs no leader.',
  isOpen: true,
  answer: Cluster,
  async handle({ api: { service, ports }, options }) {
    const [nodes, members] = await Promise.all([service.clusterStatus(options), membersOf(service, options)]);
    const now = { nodes, members, atMs: ports.clock.monotonicMs() };
    const recent = (earlierSamples.get(service) ?? []).filter(
      ({ atMs }) => now.atMs - atMs <= RATE_SPAN_MS.max,
    );
    const before = recent.find(({ atMs }) => now.atMs - atMs >= RATE_SPAN_MS.min);
    if (before === recent[0]) earlierSamples.set(service, before ? [now, before] : [now]);
    const backup = backupProgressOf(nodes);
    const committed = Math.max(...nodes.map(({ commitIndex }) => commitIndex));
    return {
      node: service.summary().nodeId,
      ...viewOf(before, now, ports.clock.wallMs()),
      alarms: [...new Set(nodes.flatMap(({ alarms }) => alarms.map(({ type }) => type)))],
      // An archiver reports the entry before its last one, which the nodes must keep as well.
      backup: backup && {
        lagEntries: Math.max(0, committed - backup.archived - 1),
        silentMs: backup.silentMs,
      },
    };
  },
});
