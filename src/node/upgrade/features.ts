/**
 * The table of features that older releases cannot handle, each with the feature level that introduced it,
 * and the encoding of the cluster's active feature level.
 *
 * For example, `etcdImport` has feature level 2. A member that supports only 1 could not apply an import
 * command, so calls/feature_gate.ts blocks imports until all members support 2.
 *
 * Feature levels are integers. Release 0.1.0 reports none and counts as 0. Every release that adds a feature
 * here increments `SUPPORTED_LEVEL`.
 *
 * Invariant: a feature is never removed from the table, and its feature level never changes.
 */

import { KvError } from '../../foundation/errors.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import type { Command, Compare } from '../../kv/model/command.ts';
import { LEVEL_KEY } from '../../kv/model/keyspace.ts';
import { plainPut, type Step, someStep } from '../../kv/model/steps.ts';
import { ENTRY_COMMAND, type Entry } from '../../raft/types.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import { EntryReader } from '../../wire/commands/entry_codec.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';

/** The highest feature level that this release supports. */
export const SUPPORTED_LEVEL = 5;

interface FeatureSpec {
  /** The first feature level that supports the feature. */
  readonly since: number;
  /** A description of the feature, used as the subject of error messages. */
  readonly what: string;
  /**
   * True if the feature persists commands or records. Its first use then rules out a downgrade, so the
   * cluster's feature level must be raised first. False if it only adds peer calls, which just need every
   * member to support them.
   */
  readonly isStored: boolean;
}

export const FEATURES = {
  actionRights: { since: 1, what: 'a role that grants an admin action', isStored: true },
  peerPlaces: {
    since: 1,
    what: 'a member with a NATS address or several peer addresses',
    isStored: true,
  },
  writeFingerprints: { since: 2, what: 'detection of Idempotency-Key reuse', isStored: true },
  replicaAction: { since: 2, what: 'a role that grants the action replica', isStored: true },
  etcdImport: { since: 2, what: 'an import from etcd', isStored: true },
  atomicWrites: {
    since: 2,
    what: 'an atomic increment, keepTtl, appendRevision, or a transaction that reads a range',
    isStored: true,
  },
  levelMark: { since: 3, what: 'refusal of the data directory by earlier releases', isStored: true },
  exemptTxns: { since: 3, what: 'working off a queue at its quota or on a full disk', isStored: true },
  tokenRotation: { since: 4, what: 'replacing the token secret', isStored: true },
  separatedValues: { since: 4, what: 'storing large values apart from their keys', isStored: true },
  emptyRanges: { since: 4, what: "an empty range in a limited user's transaction", isStored: true },
  customTransports: { since: 5, what: "a member with a custom transport's address", isStored: true },
} as const satisfies Record<string, FeatureSpec>;

/**
 * From this feature level on, the data directory has a marker file that names its feature level. A release
 * that does not support that feature level refuses to start on the directory.
 */
export const MARKED_LEVEL = FEATURES.levelMark.since;

export type Feature = keyof typeof FEATURES;

export const featureSpec = (feature: Feature): FeatureSpec => FEATURES[feature];

/** Returns whether a client's command needs the feature `atomicWrites`, in any branch of a transaction. */
export function usesAtomicWrites(command: Command): boolean {
  return command.type !== 'asUser' && someStep(command, isAtomicWrite, isUnchangedSince);
}

const isUnchangedSince = ({ target }: Compare): boolean => target === 'unchangedSince';
const isAtomicWrite = (step: Step): boolean =>
  step.type === 'put' ? step.keepTtl === true || step.appendRevision === true : step.type === 'increment';

/**
 * Returns the command that stores the active feature level in the replicated state, under one key in the
 * system key space.
 *
 *     key   := 0x00 'v'
 *     value := level:varint
 *
 * An ordinary put writes it, so every release can apply, snapshot and restore it. Clients cannot access this
 * key space. A missing key means feature level 0.
 */
export function levelCommand(level: number): Command & { readonly type: 'write' } {
  const value = new ByteWriter(8).varint(level).finish();
  return { type: 'write', id: NO_WRITE_ID, operation: plainPut(LEVEL_KEY, value) };
}

/**
 * An upper bound on the encoded size of the command that sets the feature level (`levelCommand`), including
 * the `asUser` wrapper that names its caller. `levelSetBy` skips longer commands without decoding them.
 */
const MAX_LEVEL_COMMAND_BYTES = 32;

/**
 * Returns the highest feature level that a `levelCommand` in these entries sets, or 0. For speed, it decodes
 * only short commands that contain the bytes of the feature level's key.
 * @throws KvError PROTOCOL, UNSUPPORTED_VERSION for a malformed entry
 */
export function levelSetBy(entries: readonly Entry[]): number {
  let level = 0;
  for (const { kind, data } of entries) {
    if (kind !== ENTRY_COMMAND) continue;
    for (const reader = new EntryReader(data); reader.next(); ) {
      const { start, end } = reader;
      if (end - start > MAX_LEVEL_COMMAND_BYTES || !holdsLevelKey(data, start, end)) continue;
      const outer = decodeCommand(data, start, end);
      const command = outer.type === 'asUser' ? outer.command : outer;
      if (command.type === 'write' && command.operation.type === 'put')
        level = Math.max(level, levelOfRecord(command.operation));
    }
  }
  return level;
}

function holdsLevelKey(data: Uint8Array, start: number, end: number): boolean {
  for (let at = start + 1; at < end; at++)
    if (data[at] === LEVEL_KEY[1] && data[at - 1] === LEVEL_KEY[0]) return true;
  return false;
}

/**
 * If the record is the one that stores the cluster's feature level, returns that level. Otherwise returns 0.
 */
export function levelOfRecord({ key, value }: Pick<StoredRecord, 'key' | 'value'>): number {
  const isLevel = key.length === LEVEL_KEY.length && holdsLevelKey(key, 0, key.length);
  return isLevel ? new ByteReader(value).varint() : 0;
}

/**
 * @throws KvError UNSUPPORTED_VERSION if this release does not support the feature level of the data in
 * `source`
 */
export function refuseNewerLevel(level: number, source: string): void {
  if (level <= SUPPORTED_LEVEL) return;
  throw new KvError(
    'UNSUPPORTED_VERSION',
    `${source} has feature level ${level}, but this release supports up to ${SUPPORTED_LEVEL}: a newer release wrote it`,
    { details: { level, knownLevel: SUPPORTED_LEVEL } },
  );
}

/**
 * Reads the feature level at `revision` from the local store.
 * @throws KvError CORRUPT, PROTOCOL
 */
export async function readLevel(engine: Pick<Engine, 'get'>, revision: number): Promise<number> {
  const record = await engine.get(LEVEL_KEY, revision);
  return record === undefined ? 0 : levelOfRecord(record);
}
