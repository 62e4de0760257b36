/**
 * The features that older releases cannot handle, each with the feature level that introduced it.
 *
 * Levels are integers. Release 0.1.0 reports none and counts as level 0. Every release that adds a feature
 * here increments `SUPPORTED_LEVEL`. feature_gate.ts blocks a feature until all members support it.
 *
 * Invariant: a feature is never removed from the table, and its level never changes.
 */
import type { Command, Operation } from '../../kv/model/command.ts';
import { SPACE_SYSTEM } from '../../kv/model/keyspace.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';

/** The highest feature level that this release supports. */
export const SUPPORTED_LEVEL = 2;

interface FeatureSpec {
  /** The first level that supports the feature. */
  readonly since: number;
  /** A description of the feature, used as the subject of error messages. */
  readonly what: string;
  /**
   * True if the feature persists commands or records. Its first use then rules out a downgrade, so the
   * cluster's level must be raised first. False if it only adds peer calls, which just need every member to
   * support them.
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
} as const satisfies Record<string, FeatureSpec>;

export type Feature = keyof typeof FEATURES;

export const featureSpec = (feature: Feature): FeatureSpec => FEATURES[feature];

/** Returns whether a client's command needs `atomicWrites`, in any branch. */
export function usesAtomicWrites(command: Command): boolean {
  if (command.type === 'write') return isAtomicWrite(command.operation);
  return command.type === 'txn' && isAtomicWrite(command);
}

function isAtomicWrite(operation: Operation): boolean {
  if (operation.type === 'put') return operation.keepTtl === true || operation.appendRevision === true;
  if (operation.type === 'txn')
    return (
      operation.compares.some(({ target }) => target === 'unchangedSince') ||
      operation.success.some(isAtomicWrite) ||
      operation.failure.some(isAtomicWrite)
    );
  return operation.type === 'increment';
}

const LEVEL_KEY: Uint8Array = Uint8Array.of(SPACE_SYSTEM, 0x76);

/**
 * Stores the active feature level in the replicated state, under one key in the system key space.
 *
 *     key   := 0x00 'v'
 *     value := level:varint
 *
 * An ordinary put writes it, so every release can apply, snapshot and restore it. Clients cannot access this
 * key space. A missing key means level 0.
 */
export function levelCommand(level: number): Command & { readonly type: 'write' } {
  const value = new ByteWriter(8).varint(level).finish();
  const noOptions = { ttlMs: 0, lease: 0n, prevKv: false, ignoreValue: false, ignoreLease: false };
  return { type: 'write', id: NO_WRITE_ID, operation: { type: 'put', key: LEVEL_KEY, value, ...noOptions } };
}

/** True for every log entry that holds a `levelCommand`, and for few others. Decodes nothing. */
export function maySetLevel(data: Uint8Array): boolean {
  return Buffer.from(data.buffer, data.byteOffset, data.length).indexOf(LEVEL_KEY) >= 0;
}

/**
 * Reads the feature level at `revision` from the local store.
 * @throws KvError CORRUPT, PROTOCOL
 */
export async function readLevel(engine: Pick<Engine, 'get'>, revision: number): Promise<number> {
  const record = await engine.get(LEVEL_KEY, revision);
  return record === undefined ? 0 : new ByteReader(record.value).varint();
}
