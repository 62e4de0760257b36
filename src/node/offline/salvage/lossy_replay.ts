/**
 * Replays the log during a salvage, over a tree from which the damaged blocks were removed
 * (storage/tables/salvage/mended_tree.ts). Such a tree has _lost values_, whose keys are known, and _gaps_:
 * key ranges in which whole records may be missing.
 *
 * A plain replay would compute wrong results from that tree. For example, an increment of a counter in a gap
 * would start from zero. So this class sits between the state machine and the engine, and tracks which keys
 * cannot be trusted. settle_losses.ts deletes those afterwards.
 *
 * - A lost value reads as random bytes of its length. If a write keeps that value, as a change of the key's
 *   TTL does, the new version's value is lost too.
 * - A key in a gap is _unknown_ until a put or a delete overwrites it. A put restarts it at version 1.
 * - A command whose outcome depends on a lost value or an unknown key is not applied, and the keys that it
 *   may write become unknown.
 * - A command raises the revision only if it writes something, and damage can hide whether it did. From then
 *   on, the replay's revisions may differ from the original ones. A command that compares such revisions then
 *   has an unknown outcome too.
 *
 * Invariant: memory grows with the replayed log, not with the tree.
 */
import { nameOf } from '../../../foundation/encoding/byte_views.ts';
import {
  compareKeys,
  FLAG_TOMBSTONE,
  keyAfter,
  liveRecord,
  type RecordHeader,
  type ScanPage,
  type ScanRequest,
  type StoredRecord,
  valueLengthOf,
} from '../../../foundation/record.ts';
import type { ApplyContext, Command, CommandResult, Compare, Operation } from '../../../kv/model/command.ts';
import { equalKeys, hashKey, SPACE_USER, USER_SPACE_END } from '../../../kv/model/keyspace.ts';
import { keyOfLeaseRow, leaseRowKey } from '../../../kv/model/lease_rows.ts';
import { EMPTY_BYTES } from '../../../kv/model/limits.ts';
import { resolvePut } from '../../../kv/model/revision_keys.ts';
import { walkRange } from '../../../kv/ranges/txn_ranges.ts';
import type { StateMachine } from '../../../kv/state_machine.ts';
import type { KvEngine } from '../../../storage/engine/engine_port.ts';
import { NEWEST } from '../../../storage/engine/prefetch.ts';
import { handleLength } from '../../../storage/tables/format/handle.ts';
import { firstNotEarlier } from '../../../storage/tables/salvage/damaged_table.ts';
import { FLAG_LOST, type MendedTree } from '../../../storage/tables/salvage/mended_tree.ts';
import type { Replay } from '../offline_store.ts';

/**
 * Errors that depend on usage counts or revisions. Records lost to damage make those inexact, so a command
 * that fails with one of these in the replay may have succeeded originally.
 */
const INEXACT_CODES: readonly string[] = ['QUOTA_EXCEEDED', 'LEASE_FULL', 'COMPACTED', 'FUTURE_REVISION'];

const keyOf = (name: string): Uint8Array => Buffer.from(name, 'latin1');

export const isLost = (header: RecordHeader | undefined): boolean => ((header?.flags ?? 0) & FLAG_LOST) !== 0;

export class LossyReplay implements Replay {
  /**
   * False once a replayed command has touched a key whose value or newest version may be lost to damage. The
   * results that sessions keep for retries may then be wrong.
   */
  isExact = true;
  readonly #engine: KvEngine;
  readonly #machine: () => StateMachine;
  readonly #gaps: MendedTree['gaps'];
  readonly #filler: Uint8Array;
  readonly #undecided = new Set<string>();
  readonly #restarted = new Set<string>();
  /**
   * Up to this revision, the replay numbers its writes as the original run did. Later numbers may be off,
   * because damage hides whether some command wrote anything.
   */
  #exactRevision = Number.POSITIVE_INFINITY;
  #hasMetUnknown = false;
  /**
   * What the command being replayed has done so far. `metUnknown`: it has touched a key whose newest version
   * may be lost to damage. `readLost`: it has read a value that is lost. `hasPut`: it has put a key.
   */
  #command = { metUnknown: false, readLost: false, hasPut: false };

  /** @param filler The random bytes that are repeated to stand in for a lost value. */
  constructor(engine: KvEngine, machine: () => StateMachine, gaps: MendedTree['gaps'], filler: Uint8Array) {
    this.#engine = engine;
    this.#machine = machine;
    this.#gaps = gaps;
    this.#filler = filler;
  }

  /**
   * The keys that may have been written last by a command with an unknown outcome. A command's outcome is
   * unknown if it depends on data that was lost to damage, as an increment of a lost counter does.
   */
  get undecidedKeys(): Uint8Array[] {
    return Array.from(this.#undecided, keyOf);
  }

  get restartedKeys(): Uint8Array[] {
    return Array.from(this.#restarted, keyOf);
  }

  /**
   * Whether the key's newest version may have been lost to damage. If so, `newest`, the newest version that
   * the engine still has, may be out of date and cannot be trusted.
   */
  isUnknown(key: Uint8Array, newest: RecordHeader | undefined): boolean {
    if (key[0] !== SPACE_USER) return false;
    if (this.#undecided.size > 0 && this.#undecided.has(nameOf(key))) return true;
    if (this.#gaps.length === 0) return false;
    // A key that still exists after its lease has ended cannot be trusted. The end of the lease should have
    // deleted the key, but damage has destroyed the key's row in the lease index.
    if (newest?.lease && this.#machine().leases.get(newest.lease) === undefined) return true;
    return this.#gaps.some((gaps) => {
      const gap = firstNotEarlier(gaps, ({ end }) => compareKeys(end, key) <= 0);
      if (gap === undefined || compareKeys(key, gap.start) < 0) return false;
      return (newest?.modRevision ?? 0) < gap.largestRevision && gap.mayHold(key);
    });
  }

  apply(context: ApplyContext, command: Command): CommandResult {
    const machine = this.#machine();
    const { revision } = machine;
    const plain = command.type === 'asUser' ? command.command : command;
    const operation = plain.type === 'write' ? plain.operation : plain.type === 'txn' ? plain : undefined;
    const isUndecided = operation !== undefined && this.#isUndecided(operation);
    const done = { metUnknown: false, readLost: false, hasPut: false };
    this.#command = done;
    const result = machine.apply(context, isUndecided ? withoutOperations(command) : command);
    const isInDoubt =
      result.type === 'failed'
        ? (this.#hasMetUnknown || done.metUnknown) && INEXACT_CODES.includes(result.code)
        : isUndecided;
    if (isInDoubt && operation !== undefined) {
      this.#giveUp(operation);
      if (done.metUnknown) machine.writer.revision++;
    }
    if (done.metUnknown && !done.hasPut) this.#exactRevision = Math.min(this.#exactRevision, revision);
    this.#hasMetUnknown ||= done.metUnknown;
    if (isUndecided || done.metUnknown || done.readLost) this.isExact = false;
    return result;
  }

  #isUndecided(operation: Operation): boolean {
    const header = (key: Uint8Array): RecordHeader | undefined => this.#engine.header(key);
    const isUnknown = (key: Uint8Array): boolean => this.isUnknown(key, header(key));
    switch (operation.type) {
      case 'txn':
        return (
          operation.compares.some((compare) => this.#isCompareUndecided(compare)) ||
          [...operation.success, ...operation.failure].some((inner) => this.#isUndecided(inner))
        );
      case 'put': {
        const {
          key,
          appendRevision,
          ignoreValue,
          ignoreLease,
          keepTtl = false,
          ifMissing = false,
        } = operation;
        if (appendRevision) return Number.isFinite(this.#exactRevision);
        return (ignoreValue || ignoreLease || keepTtl || ifMissing) && isUnknown(key);
      }
      case 'increment':
        return isUnknown(operation.key) || isLost(header(operation.key));
      case 'touch':
        return isUnknown(operation.key);
      default:
        return false;
    }
  }

  #isCompareUndecided({ key, end, target, result, number, value }: Compare): boolean {
    if (target !== 'version' && number > this.#exactRevision) return true;
    const dependsOnLoss = (record: RecordHeader): boolean => {
      if (target === 'version' || target === 'createRevision')
        return number !== 0 && this.#restarted.has(nameOf(record.key));
      if (target !== 'value' || !isLost(record)) return false;
      return result === '<' || result === '>' || valueLengthOf(this.header(record.key)!) === value.length;
    };
    // An `unchangedSince` comparison reads older versions too. A damaged range that starts right after a key
    // may have held that key's older versions. So extend the checked range by one key, to catch damage that
    // starts exactly at `end`.
    if (target === 'unchangedSince' && end !== undefined) return this.#holdsUnknown(key, keyAfter(end));
    if (end !== undefined) return this.#holdsUnknown(key, end) || this.#someLive(key, end, dependsOnLoss);
    if (target === 'unchangedSince' && this.isUnknown(key, this.#engine.at(key, number))) return true;
    const header = this.#engine.header(key);
    return this.isUnknown(key, header) || (header !== undefined && dependsOnLoss(header));
  }

  #holdsUnknown(start: Uint8Array, end: Uint8Array): boolean {
    const [from, before] = [nameOf(start), nameOf(end)];
    for (const name of this.#undecided) if (name >= from && name < before) return true;
    return this.#gaps.some((gaps) => {
      const gap = firstNotEarlier(gaps, (one) => compareKeys(one.end, start) <= 0);
      return gap !== undefined && compareKeys(gap.start, end) < 0;
    });
  }

  #someLive(start: Uint8Array, end: Uint8Array, test: (record: StoredRecord) => boolean): boolean {
    const walk = { start, end, revision: NEWEST, reverse: false, maxKeys: Number.POSITIVE_INFINITY };
    let isFound = false;
    walkRange(this.#engine, { ...walk, withValues: () => false }, (record) => {
      isFound = test(record);
      return !isFound;
    });
    return isFound;
  }

  /**
   * Marks every key that the operation may change as untrusted, because the replay cannot tell its outcome.
   * The salvage deletes those keys unless a later write replaces them.
   */
  #giveUp(operation: Operation): void {
    const add = ({ key }: { key: Uint8Array }): false => {
      this.#undecided.add(nameOf(key));
      this.#restarted.delete(nameOf(key));
      return false;
    };
    if (operation.type === 'range') return;
    if (operation.type === 'txn') {
      for (const inner of [...operation.success, ...operation.failure]) this.#giveUp(inner);
      return;
    }
    this.#command.metUnknown = true;
    const { key } = operation;
    if (operation.type === 'delete') this.#someLive(key, operation.end ?? keyAfter(key), add);
    else if (operation.type === 'put' && operation.appendRevision)
      add(resolvePut(operation, this.#machine().revision + 1));
    else add(operation);
  }

  latest(key: Uint8Array): StoredRecord | undefined {
    const record = this.#engine.latest(key);
    return this.isUnknown(key, record) ? this.#standIn(key) : record && this.#filled(record);
  }

  header(key: Uint8Array): RecordHeader | undefined {
    const header = this.#engine.header(key);
    if (this.isUnknown(key, header)) return this.#standIn(key);
    if (!isLost(header)) return header;
    const record = this.#engine.latest(key)!;
    return { ...record, value: undefined, valueLength: handleLength(record.value) };
  }

  at(key: Uint8Array, revision: number): StoredRecord | undefined {
    const record = this.#engine.at(key, revision);
    return record && this.#filled(record);
  }

  page(request: ScanRequest): ScanPage {
    if (this.#holdsUnknown(request.start, request.end ?? USER_SPACE_END)) this.#command.metUnknown = true;
    const page = this.#engine.page(request);
    const records = page.records.filter(({ key }) => !this.#isStaleLeaseRow(key));
    if (records.length === 0 && page.records.length > 0 && page.more)
      return this.page({ ...request, start: keyAfter(page.records.at(-1)!.key) });
    return { ...page, records: request.keysOnly ? records : records.map((record) => this.#filled(record)) };
  }

  /**
   * Whether a row of the lease index names a key that no longer has that lease. Such rows are hidden, so that
   * the end of the lease does not delete the key.
   */
  #isStaleLeaseRow(row: Uint8Array): boolean {
    const key = keyOfLeaseRow(row);
    return key !== undefined && !equalKeys(row, leaseRowKey(liveRecord(this.header(key))?.lease ?? 0n, key));
  }

  put(...version: Parameters<KvEngine['put']>): void {
    const [key, value, , , , , flags] = version;
    const isLive = (flags & FLAG_TOMBSTONE) === 0;
    const command = this.#command;
    command.hasPut ||= isLive;
    if (command.metUnknown && this.isUnknown(key, this.#engine.header(key))) {
      this.#undecided.delete(nameOf(key));
      this.#restarted.add(nameOf(key));
    }
    if (!isLive) this.#restarted.delete(nameOf(key));
    const old = isLive && command.readLost ? this.#engine.latest(key) : undefined;
    if (old !== undefined && isLost(old) && equalKeys(value, this.#filled(old).value)) {
      version[1] = new Uint8Array(old.value);
      version[6] = FLAG_LOST;
    }
    this.#engine.put(...version);
  }

  restoredAt(revision: number, oldestRevision: number): void {
    this.#engine.restoredAt?.(revision, oldestRevision);
  }

  compact(revision: number): void {
    this.#engine.compact(revision);
  }

  get removedRevision(): number {
    return this.#engine.removedRevision;
  }

  /**
   * Returns a placeholder record for a key whose newest version may be lost to damage. The placeholder looks
   * like an existing key, so that a replayed delete writes a tombstone. Its version is 0, so that a replayed
   * put writes version 1.
   */
  #standIn(key: Uint8Array): StoredRecord {
    this.#command.metUnknown = true;
    const { revision } = this.#machine();
    // When range deletes in one transaction overlap, the state machine recognizes a record by its
    // `modRevision` and `subRevision`. So each placeholder record needs a distinct pair. For a key with no
    // surviving record, the key's hash serves as `subRevision`.
    const { modRevision = 0, subRevision = hashKey(key) >>> 0 } = liveRecord(this.#engine.header(key)) ?? {};
    return {
      key,
      value: EMPTY_BYTES,
      modRevision,
      subRevision,
      createRevision: revision,
      version: 0,
      flags: 0,
      lease: 0n,
      expiresAtMs: 0,
    };
  }

  #filled(record: StoredRecord): StoredRecord {
    if (!isLost(record)) return record;
    this.#command.readLost = true;
    return { ...record, flags: 0, value: Buffer.alloc(handleLength(record.value), this.#filler) };
  }
}

/**
 * Returns an empty transaction to replay instead of a command whose outcome is unknown. The transaction
 * changes no key, but keeps the command's ID, so the client's session still records that sequence number as
 * used.
 */
function withoutOperations(command: Command): Command {
  const plain = command.type === 'asUser' ? command.command : command;
  if (!('id' in plain)) return command;
  const empty = { type: 'txn', id: plain.id, compares: [], success: [], failure: [] } as const;
  return command.type === 'asUser' ? { ...command, command: empty } : empty;
}
