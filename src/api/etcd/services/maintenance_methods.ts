/** etcd's Maintenance service, for the operations that have a Kvorum equivalent. */

import { hasCode } from '../../../foundation/errors.ts';
import { within } from '../../../foundation/pacing/sleep.ts';
import type { Ports } from '../../../foundation/ports.ts';
import type { Alarm } from '../../../kv/model/command.ts';
import type { Service } from '../../../service/service.ts';
import { importNotes } from '../../../service/unfinished_import.ts';
import type { KeyHash } from '../../../wire/messages/maintenance_messages.ts';
import { leavingOn } from '../../lazy_signal.ts';
import { etcdError } from '../etcd_errors.ts';
import {
  AlarmAction,
  type AlarmMember,
  AlarmRequest,
  AlarmResponse,
  AlarmType,
  DefragmentRequest,
  DefragmentResponse,
  DowngradeRequest,
  DowngradeResponse,
  HashKVRequest,
  HashKVResponse,
  HashRequest,
  HashResponse,
  MoveLeaderRequest,
  MoveLeaderResponse,
  SnapshotRequest,
  SnapshotResponse,
  StatusRequest,
  StatusResponse,
} from '../messages/cluster.ts';
import { type CallContext, type ServiceTable, sendAll, streaming, unary } from '../method.ts';
import { CODE, GrpcError } from '../status.ts';
import { callOptionsOf, type EtcdContext, ResponseHeaders, resolveCallOptions } from './etcd_context.ts';

/** Defragment waits for this share of its caller's timeout. The rest is for the network. */
const DEFRAGMENT_WAIT_SHARE = 0.8;

export function maintenanceService({ service, etcdVersion }: EtcdContext, ports: Ports): ServiceTable {
  const headers = new ResponseHeaders(service);
  return {
    name: 'etcdserverpb.Maintenance',
    methods: [
      unary('Status', StatusRequest, StatusResponse, () => {
        const status = service.status();
        const errors = status.leader === 0 ? ['etcdserver: no leader'] : [];
        if (status.health !== 'ok') errors.push(status.health);
        for (const alarm of status.alarms) errors.push(alarmText(alarm));
        errors.push(...importNotes([status]));
        return {
          header: headers.header(status.revision),
          version: etcdVersion,
          dbSize: status.dataBytes,
          leader: BigInt(status.leader),
          raftIndex: status.commitIndex,
          raftTerm: status.term,
          raftAppliedIndex: status.appliedIndex,
          errors,
          dbSizeInUse: status.dataBytes,
          isLearner: status.role === 'learner',
        };
      }),
      unary('Defragment', DefragmentRequest, DefragmentResponse, async (_request, call) => {
        const work = defragment(service, call);
        const waitMs = (call.timeoutMs ?? 0) * DEFRAGMENT_WAIT_SHARE;
        const ended = waitMs > 0 ? within(ports, waitMs, 'the defragmentation did not end', work) : work;
        await ended.catch((error: unknown) => {
          // The node goes on with the work, so a job that lacks the time has not failed.
          if (!hasCode(error, 'TIMEOUT')) throw error;
        });
        return { header: headers.header() };
      }),
      unary('MoveLeader', MoveLeaderRequest, MoveLeaderResponse, async ({ targetID }, call) => {
        const { nodeId, leader } = service.summary();
        if (leader === 0) throw etcdError('NoLeader');
        if (leader !== nodeId) throw etcdError('NotLeader');
        const { members } = await service.members(callOptionsOf(service, call));
        const target = members.find(({ id }) => BigInt(id) === targetID);
        if (target === undefined || target.role !== 'voter') throw etcdError('BadLeaderTransferee');
        if (target.id !== nodeId) await service.moveLeader(target.id, callOptionsOf(service, call));
        return { header: headers.header() };
      }),
      unary('Hash', HashRequest, HashResponse, async (_request, call) => {
        const hash = await service.hash({ revision: 0, compactRevision: 0 }, callOptionsOf(service, call));
        return { header: headers.header(), hash: shortHash(hash) };
      }),
      unary('HashKV', HashKVRequest, HashKVResponse, async (request, call) => {
        const revision = Math.max(0, request.revision);
        const hash = await service.hash({ revision, compactRevision: 0 }, callOptionsOf(service, call));
        return { header: headers.header(), hash: shortHash(hash), compact_revision: hash.compactRevision };
      }),
      unary('Downgrade', DowngradeRequest, DowngradeResponse, () => {
        throw new GrpcError(CODE.UNIMPLEMENTED, 'etcdserver: there is nothing to downgrade to');
      }),
      unary('Alarm', AlarmRequest, AlarmResponse, async (request, call) => {
        const options = callOptionsOf(service, call);
        const { action, alarm: wanted } = request;
        const { values } = AlarmAction;
        if (action === values.GET) {
          const { revision, alarms } = await service.alarms(options);
          const matching = alarms.map(alarmOf).filter(({ alarm }) => wanted === 0 || alarm === wanted);
          return { header: headers.header(revision), alarms: matching };
        }
        if (action !== values.ACTIVATE && action !== values.DEACTIVATE) {
          throw new GrpcError(CODE.INVALID_ARGUMENT, 'etcdserver: unknown action on alarms');
        }
        const type = toAlarmType(wanted);
        const member = Number(BigInt.asUintN(53, request.memberID));
        const change = action === values.ACTIVATE ? 'raise' : 'clear';
        const changed = await service.changeAlarm(change, { type, member, byNode: false }, options);
        return { header: headers.header(changed.revision), alarms: changed.alarms.map(alarmOf) };
      }),
      streaming('Snapshot', SnapshotRequest, SnapshotResponse, false, (call) =>
        sendAll(call, (_, signal) => snapshotParts(service, call.context, signal)),
      ),
    ],
  };
}

/** As in etcd, the node finishes its work even if the call ends first. */
async function defragment(service: Service, call: CallContext): Promise<void> {
  const { run, index } = await service.reclaim('space', callOptionsOf(service, call));
  const poll = { member: service.summary().nodeId, scope: 'space', run, index } as const;
  for (;;) {
    const { step, problem } = await service.reclaimMember(poll, callOptionsOf(service, call));
    if (problem !== '')
      throw new GrpcError(CODE.FAILED_PRECONDITION, `cannot defragment the node: ${problem}`);
    if (step === 'ended') return;
    call.signal.throwIfAborted();
  }
}

function alarmOf({ type, member }: Alarm): ReturnType<typeof AlarmMember.create> {
  const alarm = type === 'nospace' ? AlarmType.values.NOSPACE : AlarmType.values.CORRUPT;
  return { memberID: BigInt(member), alarm };
}

/** Formats an alarm exactly as etcd prints it. */
function alarmText({ type, member }: Alarm): string {
  return `memberID:${member} alarm:${type === 'nospace' ? 'NOSPACE' : 'CORRUPT'} `;
}

/** @throws GrpcError */
function toAlarmType(alarm: number): Alarm['type'] {
  if (alarm === AlarmType.values.NOSPACE) return 'nospace';
  if (alarm === AlarmType.values.CORRUPT) return 'corrupt';
  throw new GrpcError(CODE.INVALID_ARGUMENT, 'etcdserver: unknown kind of alarm');
}

/** Truncates Kvorum's hash to its first 32 bits, the size of etcd's hashes. */
function shortHash({ hash }: KeyHash): number {
  return Number.parseInt(hash.slice(0, 8), 16);
}

/**
 * Yields a portable snapshot (docs/internals/formats/snapshot.md), followed by the checksum that etcd clients
 * expect. Leaving the loop closes the snapshot's file.
 */
async function* snapshotParts(
  service: Service,
  call: CallContext,
  signal: AbortSignal,
): AsyncGenerator<ReturnType<typeof SnapshotResponse.create>> {
  const options = await resolveCallOptions(service, call);
  const snapshot = await service.snapshot({ ...options, onLeaving: leavingOn(signal) });
  const { sizeBytes, chunks } = snapshot.withTrailer();
  const header = new ResponseHeaders(service).header(snapshot.revision);
  let left = sizeBytes;
  for await (const blob of chunks) {
    left -= blob.length;
    yield { header, remaining_bytes: left, blob };
  }
}
