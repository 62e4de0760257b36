/**
 * The node's maintenance calls, similar to etcd's Maintenance service: compaction of history, keyspace
 * hashes, snapshot downloads and alarms.
 *
 * For example, `clusterHash` asks every member to hash its keys at the same revision, and raises the CORRUPT
 * alarm for each member whose hash differs from the majority's.
 *
 * Invariant: at most `MAX_HASHES` hashes run concurrently, because each reads the whole store. To bound
 * memory, only one of them holds a page of records at a time.
 */

import * as z from 'zod';
import { brokenInvariant, KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { ByteSemaphore } from '../../foundation/pacing/byte_semaphore.ts';
import type { Alarm, AlarmCommand, CommandResult } from '../../kv/model/command.ts';
import { USER_SPACE_END, USER_SPACE_START } from '../../kv/model/keyspace.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { CallOptions, SnapshotStream } from '../../service/service.ts';
import { throwIfFailed } from '../../service/service.ts';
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
import type { PeerRpc } from '../peers/peer_rpc.ts';
import { parsePeerJson } from '../peers/peer_rpc.ts';
import type { Uses } from '../replication/replicator.ts';
import type { CommandSubmitter } from './command_submitter.ts';
import type { Forwarding } from './forwarding.ts';
import { hashRange } from './reads/key_hash.ts';
import { startDownload } from './reads/snapshot_download.ts';

const MAX_HASHES = 4;
/** The default timeout for hashing the keyspace. It is long because a hash reads the whole store. */
const HASH_TIMEOUT_MS = 120_000;
/**
 * `clusterHash` stops waiting this long before its caller's timeout, so that it can still report which member
 * did not respond.
 */
const ANSWER_MARGIN_MS = 500;

const uintSchema = lazy(() => z.number().int().min(0).max(Number.MAX_SAFE_INTEGER));
const requestSchema = lazy(() => z.object({ revision: uintSchema(), compactRevision: uintSchema() }));
const hashSchema = lazy(() =>
  requestSchema().extend({ hash: z.string().regex(/^[0-9a-f]{64}$/), versions: uintSchema() }),
);

type Host = Uses<
  | 'applier'
  | 'encodeAsCluster'
  | 'engine'
  | 'health'
  | 'leadsAlone'
  | 'pendingInstall'
  | 'pinnedRevisions'
  | 'raft'
  | 'readyLoop'
  | 'snapshots'
  | 'stateMachine'
  | 'waiters'
>;

interface MaintenanceOptions {
  readonly rpc: PeerRpc;
  readonly forwarding: Forwarding;
  readonly submitter: CommandSubmitter;
}

export class MaintenanceService {
  readonly #replicator: Host;
  readonly #options: MaintenanceOptions;
  #activeHashes = 0;
  readonly #hashPages = new ByteSemaphore(1);

  constructor(replicator: Host, options: MaintenanceOptions) {
    this.#replicator = replicator;
    this.#options = options;
  }

  /**
   * @throws KvError COMPACTED, FUTURE_REVISION, or NO_SPACE if a `physical` compaction lacks the disk space
   * to flush
   */
  async compact(request: CompactRequest, options?: CallOptions): Promise<number> {
    const { engine, applier } = this.#replicator;
    const command = encodeCommand({ type: 'compact', revision: request.revision });
    const { revision } = throwIfFailed(await this.#options.submitter.submit(command, options));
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
    const { stateMachine } = this.#replicator;
    if (request.revision > stateMachine.revision) {
      const message = `revision ${request.revision} does not exist yet; the current revision is ${stateMachine.revision}`;
      throw new KvError('FUTURE_REVISION', message);
    }
    return this.#hash(request, options);
  }

  /**
   * Hashes this node's keyspace for a peer that compares all members. The peer has already applied the
   * requested revision, so a lagging node waits for that revision instead of failing with FUTURE_REVISION.
   * @throws KvError PROTOCOL, or the errors of `hash`
   */
  async answerHash(body: Uint8Array, timeoutMs: number): Promise<Uint8Array> {
    return encodeJson(await this.#hashWhenReached(parsePeerJson(requestSchema(), body), { timeoutMs }));
  }

  async #hashWhenReached(request: HashRequest, options: CallOptions): Promise<KeyHash> {
    await this.#until(({ revision }) => revision >= request.revision, options);
    return this.#hash(request, options);
  }

  async #hash(request: HashRequest, options: CallOptions | undefined): Promise<KeyHash> {
    const { engine, stateMachine, timers, pendingInstall, checkOpen } = this.#replicator;
    const revision = request.revision === 0 ? stateMachine.revision : request.revision;
    const compactRevision = Math.max(request.compactRevision, stateMachine.compactRevision);
    if (
      compactRevision > revision ||
      (request.compactRevision > 0 && compactRevision > request.compactRevision)
    ) {
      const details = { compactRevision };
      throw new KvError(
        'COMPACTED',
        `the requested revision has been compacted; the oldest revision on this node is ${compactRevision}`,
        { details },
      );
    }
    if (this.#activeHashes >= MAX_HASHES)
      throw new KvError(
        'OVERLOADED',
        `too many concurrent hash requests (the limit is ${MAX_HASHES}); try again`,
      );
    this.#activeHashes++;
    const deadlineMs = this.#replicator.clock.monotonicMs() + (options?.timeoutMs ?? HASH_TIMEOUT_MS);
    const check = (): void => {
      checkOpen();
      this.#replicator.pinnedRevisions.touch(compactRevision);
      if (this.#replicator.clock.monotonicMs() >= deadlineMs)
        throw new KvError('TIMEOUT', 'timed out computing the hash of the keys');
    };
    try {
      const range = { start: USER_SPACE_START, end: USER_SPACE_END, revision, compactRevision };
      const pages = this.#hashPages;
      const hash = await hashRange({ engine, stateMachine, timers, pendingInstall, check, pages }, range);
      return { revision, compactRevision, ...hash };
    } finally {
      this.#activeHashes--;
    }
  }

  /** @throws KvError UNAVAILABLE, NO_SPACE, CORRUPT, OVERLOADED */
  snapshot(options?: CallOptions): Promise<SnapshotStream> {
    return startDownload(this.#replicator, options);
  }

  /**
   * Collects all members' hashes at this node's current revision. Raises the CORRUPT alarm for members that
   * differ.
   */
  async clusterHash(options?: CallOptions): Promise<ClusterHash> {
    const { raft, stateMachine } = this.#replicator;
    if (stateMachine.imports.running !== undefined)
      throw new KvError('IMPORT_UNFINISHED', 'the members cannot be compared during an import from etcd');
    const { revision, compactRevision } = stateMachine;
    // Ask for a compact revision of at least 1. With 0, each member would hash from its own compact revision,
    // and the hashes could differ for equal data.
    const request: HashRequest = { revision, compactRevision: Math.max(1, compactRevision) };
    const callMs = options?.timeoutMs ?? HASH_TIMEOUT_MS;
    const timeoutMs = callMs - Math.min(ANSWER_MARGIN_MS, callMs / 4);
    const ids = raft.status().configuration.members.map(({ id }) => id);
    const members = await Promise.all(ids.map((id) => this.hashOf(id, request, timeoutMs)));
    const differing = findDiffering(members);
    for (const member of differing) {
      const alarm: Alarm = { type: 'corrupt', member, byNode: true };
      await this.changeAlarmAsCluster('raise', alarm);
    }
    return { ...request, members, differing };
  }

  /**
   * Raises or clears an alarm on the node's own initiative. Unlike `changeAlarm`, it needs no user's
   * permission.
   */
  async changeAlarmAsCluster(action: AlarmCommand['action'], alarm: Alarm): Promise<AlarmsResponse> {
    const { raft, readyLoop, deadline } = this.#replicator;
    const bytes = this.#replicator.encodeAsCluster({ type: 'alarm', action, alarm });
    if (raft.role === 'leader') return alarmsOf(await readyLoop.propose(bytes, deadline()));
    return alarmsOf(await this.#options.forwarding.write(bytes, deadline()));
  }

  /** Returns the alarms from local state, without a read barrier. */
  alarms(): AlarmsResponse {
    const { alarms, revision } = this.#replicator.stateMachine;
    return { revision, alarms: alarms.list };
  }

  /**
   * Raises or clears an alarm. The response lists that alarm, or nothing if the alarm to clear was not
   * active.
   * @throws KvError OVERLOADED
   */
  async changeAlarm(
    action: AlarmCommand['action'],
    alarm: Alarm,
    options?: CallOptions,
  ): Promise<AlarmsResponse> {
    return alarmsOf(
      await this.#options.submitter.submit(encodeCommand({ type: 'alarm', action, alarm }), options),
    );
  }

  /** Returns a member's hash, or why it has given none. */
  async hashOf(id: number, request: HashRequest, timeoutMs: number): Promise<MemberHash> {
    const { raft } = this.#replicator;
    const { rpc } = this.#options;
    try {
      const hash =
        id === raft.id
          ? await this.#hashWhenReached(request, { timeoutMs })
          : parsePeerJson(hashSchema(), await rpc.call(id, PEER_HASH, encodeJson(request), timeoutMs));
      return { id, hash, problem: '' };
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      return { id, hash: undefined, problem: `${error.code}: ${error.message}` };
    }
  }

  #until(test: (store: StateMachine) => boolean, options: CallOptions | undefined): Promise<void> {
    const { waiters, stateMachine, deadline } = this.#replicator;
    const timeoutError = (): KvError =>
      new KvError('TIMEOUT', 'timed out waiting for this node to apply the requested revision');
    return waiters.until(() => test(stateMachine), deadline(options), timeoutError);
  }
}

function alarmsOf(result: CommandResult): AlarmsResponse {
  const { type, revision } = throwIfFailed(result);
  if (result.type !== 'alarms') throw brokenInvariant(`an alarm command has a result of type ${type}`);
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
