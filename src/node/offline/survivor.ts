/**
 * Inspects the data directory of a stopped node: reports where its log ends and what is damaged or lost.
 *
 * For example, two of three members are lost for good, and the operator runs `kvorum recover` on the
 * directory of the third, the survivor. The command shows this report before it asks for confirmation
 * (recover.ts). With several survivors, `compareSurvivors` finds the most up-to-date one. A salvage uses the
 * report too.
 *
 * Invariant: the inspection modifies nothing.
 */
import { KvError } from '../../foundation/errors.ts';
import { decodeConfiguration } from '../../raft/configuration.ts';
import { type Configuration, ENTRY_COMMAND, ENTRY_CONFIGURATION, type Entry } from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { verifyLog } from '../../storage/log/recovery/verify.ts';
import { type SalvagedEntries, salvageEntries } from '../../storage/log/salvage.ts';
import { readManifest } from '../../storage/tables/format/manifest.ts';
import { type TreeReport, verifyTree } from '../../storage/tables/verify_tree.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import { decodeEntry, EntryReader } from '../../wire/commands/entry_codec.ts';
import { type Identity, readIdentity } from '../directory/identity.ts';
import { detectMissingLog } from '../directory/node_storage.ts';
import { decodeNodeState } from '../node_state.ts';
import { nodeNotFoundError, withLockedDirectory } from './locked_directory.ts';
import { verifyRocksDb } from './verify_rocksdb.ts';

const OTHER_SOURCES = 'Recover from another member, or restore a backup';

export interface Survivor {
  /** The data directory. */
  readonly path: string;
  readonly identity: Identity;
  /** The members as of the last readable entry. */
  readonly configuration: Configuration;
  /**
   * The term of the last readable entry. Among the directories of several surviving members, the one with the
   * highest `lastTerm` is the most up to date. If the terms are equal, the higher `lastIndex` decides.
   */
  readonly lastTerm: number;
  readonly lastIndex: number;
  /** The highest index that the node knew to be committed. */
  readonly committedIndex: number;
  /** The newest term that the node has seen. */
  readonly term: number;
  /** The timestamp of the newest entry, by the store clock, or 0 if there is no entry. */
  readonly timeMs: number;
  /** Descriptions of the missing or damaged parts of the log and the tables. */
  readonly damages: readonly string[];
  /**
   * The entries that the damage to the log has destroyed or cut off. Undefined if every entry is still in the
   * tree or the log.
   */
  readonly loss: Loss | undefined;
}

export interface Loss {
  /**
   * The number of log entries known to be lost. They followed the last usable entry, `Survivor.lastIndex`.
   */
  readonly entries: number;
  /**
   * Some lost entries are readable, but cannot be applied because an entry before them is missing.
   * `readableEntries` counts them, and `readableWrites` counts the writes in them.
   */
  readonly readableEntries: number;
  readonly readableWrites: number;
  /**
   * Whether the end of the log is unreadable or gone. More entries may then be lost than `entries` counts.
   */
  readonly isEndLost: boolean;
  readonly message: string;
}

/**
 * The base name of the JSON file in which a recovery or salvage reports what damage has cost. The full name
 * has a suffix, as in `loss.before-recovery-1`.
 */
export const LOSS_FILE = 'loss';

/**
 * Returns the description of lost data that a recovery or salvage has saved in `file`
 * (`loss.before-recovery-N`), or undefined if the file does not exist.
 */
export async function readLoss(disk: Disk, file: string): Promise<string | undefined> {
  if (!(await disk.exists(file))) return undefined;
  const text = new TextDecoder().decode(await disk.readFile(file));
  return /"message": "(.*)"/.exec(text)?.[1] ?? 'writes were lost';
}

/**
 * Locks a stopped node's data directory, and reports where its log ends and what is damaged or lost.
 * @throws KvError LOCKED if the node is running
 */
export async function lockAndInspectSurvivor(disk: Disk, path: string): Promise<Survivor> {
  if (!(await disk.exists(`${path}/node.json`))) throw nodeNotFoundError(path);
  return withLockedDirectory(disk, path, () => inspectSurvivor(disk, path));
}

/**
 * Reports where a stopped node's log ends, and what is damaged or lost in its data directory.
 * REQUIRES: the directory is locked.
 * @throws KvError NOT_FOUND, CORRUPT (the data itself is lost), UNSUPPORTED_VERSION; DiskError
 */
export async function inspectSurvivor(disk: Disk, path: string, verified?: TreeReport): Promise<Survivor> {
  if (!(await disk.exists(`${path}/node.json`))) throw nodeNotFoundError(path);
  const hasLog = await disk.exists(`${path}/log`);
  const identity = hasLog ? await readIdentity(disk, path) : undefined;
  if (identity === undefined) throw new KvError('CORRUPT', `${path}/log is missing`);
  const rocksDb = identity.tree === 'rocksdb' ? await verifyRocksDb(disk, `${path}/tree`) : undefined;
  // Fail on any damage in RocksDB's files. A recovery must copy all their records into new tables, and cannot
  // skip damaged ones.
  if (rocksDb?.damages[0] !== undefined)
    throw new KvError('CORRUPT', `${rocksDb.damages[0].problem}. ${OTHER_SOURCES}`);
  const applied = (rocksDb ?? (await readManifest(disk, `${path}/tree`)))?.applied;
  const flushedState = applied === undefined ? undefined : decodeNodeState(applied.state);
  const flushed = applied ?? { index: 0, term: 0 };
  const logDamages = await findLogDamage(disk, path);
  const end = new LogEnd(flushed.index, flushed.term, flushedState?.configuration ?? identity.configuration);
  const keep = async (entries: readonly Entry[]): Promise<void> => end.add(entries);
  const log = await salvageEntries(disk, `${path}/log`, flushed.index, keep, {
    term: flushed.term,
    onLost: async (entries) => end.addLost(entries),
  });
  if (log.startIndex > flushed.index) {
    throw new KvError(
      'CORRUPT',
      `${path}/tree holds entries up to ${flushed.index} only, and the log begins after entry ${log.startIndex}: the LSM tree is lost, or this node was waiting for a snapshot from a peer. ${OTHER_SOURCES}`,
    );
  }
  // If the log has no damage, unusable bytes at its end are a torn write. That was never acknowledged, so it
  // is no loss.
  const loss = logDamages.length === 0 ? undefined : lossOf(log, end);
  if (end.index === 0) {
    const why = loss === undefined ? 'nothing was ever written' : `${logDamages[0]}; ${loss.message}`;
    throw new KvError('CORRUPT', `${path} holds no data: ${why}`);
  }
  const treeDamages = (rocksDb ?? verified ?? (await verifyTree(disk, `${path}/tree`))).damages;
  return {
    path,
    identity,
    configuration: end.configuration,
    lastTerm: end.term,
    lastIndex: end.index,
    committedIndex: Math.min(end.index, Math.max(flushed.index, log.commit)),
    term: Math.max(end.term, log.term),
    timeMs: Math.max(flushedState?.kv.timeMs ?? 0, end.timeMs),
    damages: [...logDamages, ...treeDamages.map(({ file, problem }) => `${file}: ${problem}`)],
    loss,
  };
}

/** Compares how up to date two logs are, as a Raft election does: by last term, then by last index. */
export function compareSurvivors(a: Survivor, b: Survivor): number {
  return a.lastTerm - b.lastTerm || a.lastIndex - b.lastIndex;
}

class LogEnd {
  index: number;
  term: number;
  configuration: Configuration;
  timeMs = 0;
  lostReadableEntries = 0;
  lostReadableWrites = 0;

  constructor(index: number, term: number, configuration: Configuration) {
    this.index = index;
    this.term = term;
    this.configuration = configuration;
  }

  add(entries: readonly Entry[]): void {
    for (const { index, term, kind, data } of entries) {
      this.index = index;
      this.term = term;
      if (kind === ENTRY_CONFIGURATION) this.configuration = decodeConfiguration(data);
      if (kind === ENTRY_COMMAND) this.timeMs = Math.max(this.timeMs, new EntryReader(data).timeMs);
    }
  }

  addLost(entries: readonly Entry[]): void {
    this.lostReadableEntries += entries.length;
    for (const { kind, data } of entries) {
      if (kind === ENTRY_CONFIGURATION) this.configuration = decodeConfiguration(data);
      if (kind !== ENTRY_COMMAND) continue;
      decodeEntry(data, (bytes) => {
        const command = decodeCommand(bytes);
        const { type } = command.type === 'asUser' ? command.command : command;
        if (type === 'write' || type === 'txn') this.lostReadableWrites++;
      });
    }
  }
}

function lossOf({ lostEntries: entries, isEndLost }: SalvagedEntries, end: LogEnd): Loss | undefined {
  if (entries === 0 && !isEndLost) return undefined;
  const { index, lostReadableEntries: readableEntries, lostReadableWrites: readableWrites } = end;
  const counted = `${entries} entries of the log are lost (${index + 1} to ${index + entries}): ${entries - readableEntries} unreadable, and ${readableEntries} readable with ${readableWrites} writes`;
  const uncounted = `an unknown number of writes after entry ${index + entries} is lost: the end of the log is unreadable or gone`;
  const message = [...(entries > 0 ? [counted] : []), ...(isEndLost ? [uncounted] : [])].join('; ');
  return { entries, readableEntries, readableWrites, isEndLost, message };
}

/**
 * Verifies the Raft log, and returns a description of each damaged or missing part.
 * REQUIRES: the log's directory exists.
 */
export async function findLogDamage(disk: Disk, path: string): Promise<string[]> {
  const lost = await detectMissingLog(disk, path);
  if (lost !== undefined) return [lost];
  const findings = await verifyLog(disk, `${path}/log`);
  // Ignore a torn tail: that write was never acknowledged.
  return findings
    .filter(({ severity }) => severity === 'damage')
    .map(({ file, offset, problem }) => `${file} at byte ${offset}: ${problem}`);
}
