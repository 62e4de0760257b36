/**
 * Inspects the data directory of a stopped member after quorum loss: reports where its log ends and what is
 * missing.
 *
 * Invariant: the inspection modifies nothing.
 */
import { KvError } from '../../errors.ts';
import { decodeConfiguration } from '../../raft/configuration.ts';
import {
  type Configuration,
  ENTRY_COMMAND,
  ENTRY_CONFIGURATION,
  type Entry,
  type HardState,
} from '../../raft/types.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { verifyLog } from '../../storage/log/recovery/verify.ts';
import { salvageEntries } from '../../storage/log/salvage.ts';
import { readManifest } from '../../storage/tables/format/manifest.ts';
import { EntryReader } from '../../wire/commands/entry_codec.ts';
import { type Identity, readIdentity } from '../directory/identity.ts';
import { detectMissingLog } from '../directory/node_storage.ts';
import { decodeNodeState } from '../node_state.ts';
import { nodeNotFoundError, withLockedDirectory } from './locked_directory.ts';

export interface Survivor {
  /** The data directory. */
  readonly path: string;
  readonly identity: Identity;
  /** The members as of the last entry. */
  readonly configuration: Configuration;
  /**
   * The term of the last readable entry. The most up-to-date directory has the highest term; ties go to the
   * highest index.
   */
  readonly lastTerm: number;
  readonly lastIndex: number;
  /** The highest index that the node knew to be committed. */
  readonly committedIndex: number;
  /** The newest term that the node has seen. */
  readonly term: number;
  /** The timestamp of the newest entry, by the store clock, or 0 if there is no entry. */
  readonly timeMs: number;
  /** Descriptions of the missing or damaged parts of the log. Empty if the log is intact. */
  readonly damages: readonly string[];
}

/**
 * Locks the directory and runs `inspectSurvivor`.
 * @throws KvError LOCKED if the node is running
 */
export async function lockAndInspectSurvivor(disk: Disk, path: string): Promise<Survivor> {
  if (!(await disk.exists(`${path}/node.json`))) throw nodeNotFoundError(path);
  return withLockedDirectory(disk, path, () => inspectSurvivor(disk, path));
}

/**
 * REQUIRES: the directory is locked.
 * @throws KvError NOT_FOUND, UNSUPPORTED, CORRUPT (the data itself is lost), UNSUPPORTED_VERSION; DiskError
 */
export async function inspectSurvivor(disk: Disk, path: string): Promise<Survivor> {
  if (!(await disk.exists(`${path}/node.json`))) throw nodeNotFoundError(path);
  const hasLog = await disk.exists(`${path}/log`);
  const identity = hasLog ? await readIdentity(disk, path) : undefined;
  if (identity === undefined) throw new KvError('CORRUPT', `${path}/log is missing`);
  if (identity.tree !== 'tables') {
    throw new KvError(
      'UNSUPPORTED',
      `${path} has a tree of the kind "${identity.tree}", which cannot be recovered in place: start the node, save its data (kvorum snapshot save), and restore that (kvorum restore)`,
    );
  }
  const applied = (await readManifest(disk, `${path}/tree`))?.applied;
  const flushedState = applied === undefined ? undefined : decodeNodeState(applied.state);
  const flushed = applied ?? { index: 0, term: 0 };
  const damages = await findLogDamage(disk, path, flushed.index);
  const end = new LogEnd(flushed.index, flushed.term, flushedState?.configuration ?? identity.configuration);
  const hardState = await salvageEntries(disk, `${path}/log`, flushed.index, async (entries) => {
    for (const entry of entries) end.add(entry);
  });
  if (end.index === 0)
    throw new KvError('CORRUPT', `${path} holds no data: ${damages[0] ?? 'nothing was ever written'}`);
  return {
    path,
    identity,
    configuration: end.configuration,
    lastTerm: end.term,
    lastIndex: end.index,
    committedIndex: Math.min(end.index, Math.max(flushed.index, hardState?.commit ?? 0)),
    term: termOf(hardState, end),
    timeMs: Math.max(flushedState?.kv.timeMs ?? 0, end.timeMs),
    damages,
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

  constructor(index: number, term: number, configuration: Configuration) {
    this.index = index;
    this.term = term;
    this.configuration = configuration;
  }

  add({ index, term, kind, data }: Entry): void {
    this.index = index;
    this.term = term;
    if (kind === ENTRY_CONFIGURATION) this.configuration = decodeConfiguration(data);
    if (kind === ENTRY_COMMAND) this.timeMs = Math.max(this.timeMs, new EntryReader(data).timeMs);
  }
}

const termOf = (hardState: HardState | undefined, { term }: LogEnd): number =>
  Math.max(term, hardState?.term ?? 0);

/** @throws KvError CORRUPT if there is a gap between the tree's applied index and the start of the log */
async function findLogDamage(disk: Disk, path: string, treeIndex: number): Promise<string[]> {
  const lost = await detectMissingLog(disk, path);
  if (lost !== undefined) return [lost];
  let start = 0;
  const findings = await verifyLog(disk, `${path}/log`, (startIndex) => {
    start = startIndex;
  });
  if (start > treeIndex) {
    throw new KvError(
      'CORRUPT',
      `${path}/tree holds entries up to ${treeIndex} only, and the log begins after entry ${start}: this node was waiting for its data from another one. Take another survivor`,
    );
  }
  // Ignore a torn tail: that write was never acknowledged.
  return findings
    .filter(({ severity }) => severity === 'damage')
    .map(({ file, offset, problem }) => `${file} at byte ${offset}: ${problem}`);
}
