/**
 * The node's maintenance service: compaction, local and cluster-wide keyspace hashes, and alarms.
 *
 * Invariant: at most `MAX_HASHES` hashes run concurrently, because each reads the whole store.
 */

import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import type { Clock, Timers } from '../../foundation/ports.ts';
import type { Alarm, AlarmCommand, CommandResult, PlainCommand } from '../../kv/model/command.ts';
import { USER_SPACE_END, USER_SPACE_START } from '../../kv/model/keyspace.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { RaftCore } from '../../raft/types.ts';
import type { CallOptions, SnapshotStream } from '../../service/service.ts';
import { throwIfFailed } from '../../service/service.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { sizeWithTrailer, withTrailer } from '../../storage/snapshot/portable_file.ts';
import type { SnapshotClaim } from '../../storage/snapshot/snapshot_store.ts';
import { encodeCommand } from '../../wire/commands/command_codec.ts';
import type {
  AlarmsResponse,
  ClusterHash,
  CompactRequest,
  HashRequest,
  KeyHash,
  MemberHash,
} from '../../wire/messages/maintenance_messages.ts';
import { encodeJson, PEER_HASH } from '../../wire/peer_codec.ts';
import { decodeNodeState } from '../node_state.ts';
import type { PeerRpc } from '../peers/peer_rpc.ts';
import { parsePeerJson } from '../peers/peer_rpc.ts';
import type { Applier } from '../replication/applier.ts';
import type { PinnedRevisions } from '../replication/pinned_revisions.ts';
import type { Snapshots } from '../replication/snapshots.ts';
import type { Waiters } from '../waiters.ts';
import { hashRange } from './reads/key_hash.ts';
import type { ArchiveHold, LogPages } from './reads/log_pages.ts';

const MAX_HASHES = 4;
const SNAPSHOT_CHUNK_BYTES = 256 * 1024;
/** Long, because hashing reads the whole store. */
const HASH_TIMEOUT_MS = 120_000;

const uintSchema = z.number().int().min(0).max(Number.MAX_SAFE_INTEGER);
const requestSchema = z.object({ revision: uintSchema, compactRevision: uintSchema });
const hashSchema = requestSchema.extend({ hash: z.string().regex(/^[0-9a-f]{64}$/), versions: uintSchema });

export interface MaintenanceOptions {
  readonly engine: Engine;
  readonly stateMachine: StateMachine;
  readonly applier: Applier;
  readonly waiters: Waiters;
  readonly snapshots: Snapshots;
  readonly raft: RaftCore;
  readonly rpc: PeerRpc;
  readonly pinnedRevisions: PinnedRevisions;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly requestTimeoutMs: number;
  readonly pendingInstall: () => Promise<void> | undefined;
  readonly checkOpen: () => void;
  readonly hold: ArchiveHold;
  readonly logPages: LogPages;
  readonly write: (command: Uint8Array, options?: CallOptions) => Promise<CommandResult>;
  /** Submits a command under the cluster's identity, which needs no permissions. */
  readonly writeAsCluster: (command: PlainCommand) => Promise<CommandResult>;
}

export class MaintenanceService {
  readonly #options: MaintenanceOptions;
  #activeHashes = 0;

  constructor(options: MaintenanceOptions) {
    this.#options = options;
  }

  /** Tracks log retention for continuous backups. */
  get hold(): ArchiveHold {
    return this.#options.hold;
  }

  get logPages(): LogPages {
    return this.#options.logPages;
  }

  /**
   * @throws KvError COMPACTED, FUTURE_REVISION, or NO_SPACE if a `physical` compaction lacks the disk space
   * to flush
   */
  async compact(request: CompactRequest, options?: CallOptions): Promise<number> {
    const { engine, applier } = this.#options;
    const command = encodeCommand({ type: 'compact', revision: request.revision });
    const { revision } = throwIfFailed(await this.#options.write(command, options));
    if (request.physical) {
      await this.#until((store) => store.compactRevision >= request.revision, options);
      await engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
    }
    return revision;
  }

  /**
   * Hashes this node's keyspace.
   * @throws KvError COMPACTED, FUTURE_REVISION, TIMEOUT, OVERLOADED, CORRUPT
   */
  async hash(request: HashRequest, options?: CallOptions): Promise<KeyHash> {
    const { stateMachine } = this.#options;
    if (request.revision > stateMachine.revision) {
      const message = `revision ${request.revision} does not exist yet; the store is at ${stateMachine.revision}`;
      throw new KvError('FUTURE_REVISION', message);
    }
    return this.#hash(request, options);
  }

  /**
   * Serves a peer's hash request. The revision is known to exist, so this waits until it is applied locally.
   * @throws KvError PROTOCOL, or the errors of `hash`
   */
  async answerHash(body: Uint8Array, timeoutMs: number): Promise<Uint8Array> {
    return encodeJson(await this.#hashWhenReached(parsePeerJson(requestSchema, body), { timeoutMs }));
  }

  async #hashWhenReached(request: HashRequest, options: CallOptions): Promise<KeyHash> {
    await this.#until(({ revision }) => revision >= request.revision, options);
    return this.#hash(request, options);
  }

  async #hash(request: HashRequest, options: CallOptions | undefined): Promise<KeyHash> {
    const { stateMachine, checkOpen } = this.#options;
    const revision = request.revision === 0 ? stateMachine.revision : request.revision;
    const compactRevision = Math.max(request.compactRevision, stateMachine.compactRevision);
    if (
      compactRevision > revision ||
      (request.compactRevision > 0 && compactRevision > request.compactRevision)
    ) {
      const details = { compactRevision };
      throw new KvError('COMPACTED', `revision ${compactRevision} is the oldest here`, { details });
    }
    if (this.#activeHashes >= MAX_HASHES)
      throw new KvError('OVERLOADED', `${MAX_HASHES} hashes are being computed here already`);
    this.#activeHashes++;
    const deadlineMs = this.#deadline(options, HASH_TIMEOUT_MS);
    const check = (): void => {
      checkOpen();
      this.#options.pinnedRevisions.touch(compactRevision);
      if (this.#options.clock.monotonicMs() >= deadlineMs)
        throw new KvError('TIMEOUT', 'the hash could not be computed in time');
    };
    try {
      const range = { start: USER_SPACE_START, end: USER_SPACE_END, revision, compactRevision };
      return { revision, compactRevision, ...(await hashRange({ ...this.#options, check }, range)) };
    } finally {
      this.#activeHashes--;
    }
  }

  /** @throws KvError UNAVAILABLE, NO_SPACE, CORRUPT */
  async snapshot(): Promise<SnapshotStream> {
    const { snapshots, applier, checkOpen } = this.#options;
    checkOpen();
    const { index, sizeBytes, state } = await snapshots.create(applier);
    const { revision } = decodeNodeState(state).kv;
    const chunks = this.#chunks(snapshots.claim(index), sizeBytes);
    return {
      revision,
      sizeBytes,
      chunks,
      withTrailer: () => ({ sizeBytes: sizeWithTrailer(sizeBytes), chunks: withTrailer(chunks) }),
    };
  }

  async *#chunks(
    claim: SnapshotClaim | undefined,
    sizeBytes: number,
  ): AsyncGenerator<Uint8Array, void, void> {
    const { timers, checkOpen } = this.#options;
    try {
      for (let at = 0; at < sizeBytes; ) {
        checkOpen();
        const chunk = claim?.read(at, SNAPSHOT_CHUNK_BYTES);
        if (chunk === undefined || chunk.length === 0)
          throw new KvError(
            'UNAVAILABLE',
            'this snapshot is gone: newer ones have replaced it, or it was not read for a minute; begin anew',
          );
        at += chunk.length;
        yield chunk;
        await new Promise<void>((resolve) => timers.afterIo(resolve));
      }
    } finally {
      claim?.release();
    }
  }

  /**
   * Collects all members' hashes at this node's current revision. Raises the CORRUPT alarm for members that
   * differ.
   */
  async clusterHash(options?: CallOptions): Promise<ClusterHash> {
    const { raft, stateMachine } = this.#options;
    const { revision, compactRevision } = stateMachine;
    // With compactRevision 0, each member would use its own compact revision.
    const request: HashRequest = { revision, compactRevision: Math.max(1, compactRevision) };
    const timeoutMs = options?.timeoutMs ?? HASH_TIMEOUT_MS;
    const ids = raft.status().configuration.members.map(({ id }) => id);
    const members = await Promise.all(ids.map((id) => this.#hashOf(id, request, timeoutMs)));
    const differing = findDiffering(members);
    for (const member of differing) {
      const alarm: Alarm = { type: 'corrupt', member, byNode: true };
      await this.changeAlarmAsCluster('raise', alarm);
    }
    return { ...request, members, differing };
  }

  /** Like `changeAlarm`, but under the cluster's identity. */
  async changeAlarmAsCluster(action: AlarmCommand['action'], alarm: Alarm): Promise<AlarmsResponse> {
    return alarmsOf(await this.#options.writeAsCluster({ type: 'alarm', action, alarm }));
  }

  /** Returns the alarms from local state, without a read barrier. */
  alarms(): AlarmsResponse {
    const { alarms, revision } = this.#options.stateMachine;
    return { revision, alarms: alarms.list };
  }

  /**
   * Raises or clears an alarm and returns it. The list is empty if there was nothing to clear.
   * @throws KvError OVERLOADED
   */
  async changeAlarm(
    action: AlarmCommand['action'],
    alarm: Alarm,
    options?: CallOptions,
  ): Promise<AlarmsResponse> {
    return alarmsOf(await this.#options.write(encodeCommand({ type: 'alarm', action, alarm }), options));
  }

  async #hashOf(id: number, request: HashRequest, timeoutMs: number): Promise<MemberHash> {
    const { raft, rpc } = this.#options;
    try {
      const hash =
        id === raft.id
          ? await this.#hashWhenReached(request, { timeoutMs })
          : parsePeerJson(hashSchema, await rpc.call(id, PEER_HASH, encodeJson(request), timeoutMs));
      return { id, hash, problem: '' };
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      return { id, hash: undefined, problem: `${error.code}: ${error.message}` };
    }
  }

  #until(test: (store: StateMachine) => boolean, options: CallOptions | undefined): Promise<void> {
    const { waiters, stateMachine, requestTimeoutMs } = this.#options;
    const timeoutError = (): KvError => new KvError('TIMEOUT', 'this node has not come so far in time');
    return waiters.until(() => test(stateMachine), this.#deadline(options, requestTimeoutMs), timeoutError);
  }

  #deadline(options: CallOptions | undefined, defaultMs: number): number {
    return this.#options.clock.monotonicMs() + (options?.timeoutMs ?? defaultMs);
  }
}

function alarmsOf(result: CommandResult): AlarmsResponse {
  const { type, revision } = throwIfFailed(result);
  if (result.type !== 'alarms') throw new KvError('INTERNAL', `an alarm was answered with ${type}`);
  return { revision, alarms: result.alarms };
}

/**
 * Returns the IDs of members whose hash differs from the majority's. Without a majority, returns all that
 * reported a hash.
 */
export function findDiffering(members: readonly MemberHash[]): number[] {
  const responders = members.filter(({ hash }) => hash !== undefined);
  const counts = new Map<string, number>();
  for (const { hash } of responders) counts.set(hash?.hash ?? '', (counts.get(hash?.hash ?? '') ?? 0) + 1);
  if (counts.size <= 1) return [];
  const majorityHash = [...counts].find(([, count]) => count > responders.length / 2)?.[0];
  return responders.filter(({ hash }) => hash?.hash !== majorityHash).map(({ id }) => id);
}
