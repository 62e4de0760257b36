/**
 * Stores this node's lineage in `lineage.latest` (docs/internals/formats/lineage.md).
 *
 * A cluster that is bootstrapped again or rolled back reuses Raft's indexes and terms for different entries.
 * To tell such histories apart, the no-op entry that opens a term carries a random mark. The lineage lists
 * the terms with their marks and index ranges (wire/messages/lineage.ts). The applier calls `beginTerm` for
 * each no-op entry, and this file keeps the mark after the log is truncated.
 *
 * Invariants:
 * - The node does not depend on the file. If it is missing, damaged or stale, the node still starts, and can
 *   only detect fewer forks.
 * - At startup, recorded terms that contradict the log or lie beyond its end are dropped.
 * - Writes run in the background and never delay applying.
 */
import * as z from 'zod';
import { messageOf } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import { type Logger, weighty } from '../../foundation/observability/logger.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { Entry, RaftLog } from '../../raft/types.ts';
import { type Disk, DiskError } from '../../storage/disk/disk.ts';
import { lineageSchema } from '../../wire/lineage_schema.ts';
import {
  EMPTY_LINEAGE,
  findFork,
  type Lineage,
  type LineageParent,
  lineageUpTo,
  MARK_BYTES,
  mergeLineages,
} from '../../wire/messages/lineage.ts';
import { verifyChecksummed, writeChecksummedJson } from './checksummed_json.ts';

const FORMAT_VERSION = 1;
/** Written by a restore, by a recovery, and by releases before 0.8.0. */
export const LINEAGE_FILE = 'lineage.json';
/** Replaced at every open. Watchers such as nodemon restart a program when a `.json` file changes. */
const LATEST_FILE = 'lineage.latest';

const documentSchema = lazy(() =>
  z.object({
    formatVersion: z.literal(FORMAT_VERSION),
    clusterId: z.string(),
    bootstrappedMs: z.number(),
    lineage: lineageSchema(),
  }),
);

interface StoredLineage {
  readonly lineage: Lineage;
  /**
   * When the cluster was created: the wall-clock time at which this node applied log entry 1. It is 0 if
   * unknown.
   */
  readonly bootstrappedMs: number;
  /** Names the file and its error, if it exists but is unreadable or damaged. */
  readonly problem?: string;
}
const NOTHING_STORED: StoredLineage = { lineage: EMPTY_LINEAGE, bootstrappedMs: 0 };

/** The position of the last applied entry. */
interface AppliedPosition {
  readonly appliedIndex: number;
  readonly appliedTerm: number;
}

/**
 * Reads the terms of the cluster's history, each with its index range and a random mark, from the file that
 * has the later term. The lineage is empty if both files are missing or unusable.
 */
export async function readLineageFile(disk: Disk, path: string, clusterId: string): Promise<StoredLineage> {
  const first = await readFile(disk, `${path}/${LINEAGE_FILE}`, clusterId);
  const latest = await readFile(disk, `${path}/${LATEST_FILE}`, clusterId);
  const reachOf = ({ lineage }: StoredLineage): number =>
    lineage === EMPTY_LINEAGE ? -1 : (lineage.terms.at(-1)?.term ?? 0);
  return reachOf(latest) >= Math.max(0, reachOf(first)) ? latest : { ...latest, ...first };
}

async function readFile(disk: Disk, file: string, clusterId: string): Promise<StoredLineage> {
  if (!(await disk.exists(file))) return NOTHING_STORED;
  try {
    const text = new TextDecoder().decode(await disk.readFile(file));
    const stored = verifyChecksummed(JSON.parse(text), documentSchema());
    // Ignore a file with another cluster's ID, which `kvorum recover` leaves in place.
    return stored.clusterId === clusterId ? stored : NOTHING_STORED;
  } catch (error) {
    return { ...NOTHING_STORED, problem: `${file}: ${messageOf(error)}` };
  }
}

/** The old cluster whose data a restore or a recovery copies: its id and the terms of its log. */
export interface ParentHistory {
  readonly clusterId: string;
  readonly lineage: Lineage;
}

/**
 * Describes where a restored or recovered cluster branches off the old cluster, `history`: the old cluster's
 * ID, and the log position and revision at which its data was copied. `history` is undefined for a restore
 * from a snapshot file, because such a file does not name its cluster.
 */
export function parentAt(
  history: ParentHistory | undefined,
  { index, term, revision }: Pick<LineageParent, 'index' | 'term' | 'revision'>,
): LineageParent {
  const mark = history?.lineage.terms.find((span) => span.term === term)?.mark ?? '';
  return { clusterId: history?.clusterId ?? '', index, term, mark, revision };
}

/**
 * Writes the first `lineage.json` of a restored or recovered cluster. It lists no terms yet, only `parent`:
 * the point at which the cluster branched off the old one.
 * @throws DiskError
 */
export function beginLineage(
  disk: Disk,
  path: string,
  clusterId: string,
  parent: LineageParent,
): Promise<void> {
  const stored = { lineage: { parent, terms: [] }, bootstrappedMs: 0 };
  return writeLineageFile(disk, path, LINEAGE_FILE, clusterId, stored);
}

function writeLineageFile(
  disk: Disk,
  path: string,
  name: string,
  clusterId: string,
  { lineage, bootstrappedMs }: StoredLineage,
): Promise<void> {
  const document = { formatVersion: FORMAT_VERSION, clusterId, bootstrappedMs, lineage };
  return writeChecksummedJson(disk, path, name, document);
}

/**
 * Returns the random bytes that a term's no-op entry carries, in hex, or an empty string. They tell apart two
 * histories that use the same term number.
 */
function markOf({ data }: Entry): string {
  return data.length === MARK_BYTES ? Buffer.from(data).toString('hex') : '';
}

interface LineageRecordOptions {
  readonly disk: Disk;
  readonly path: string;
  readonly clusterId: string;
  readonly log: RaftLog;
  readonly clock: Clock;
  readonly logger: Logger | undefined;
}

export class LineageRecord {
  readonly #options: LineageRecordOptions;
  #lineage: Lineage;
  #bootstrappedMs: number;
  #saving: Promise<void> = Promise.resolve();
  #isSaveQueued = false;
  #closed = false;
  /** Called when writing the file fails for any reason but a full disk. The node must then stop. */
  onFailure: (error: unknown) => void = () => undefined;

  private constructor(options: LineageRecordOptions, { lineage, bootstrappedMs }: StoredLineage) {
    const { log } = options;
    this.#options = options;
    this.#bootstrappedMs = bootstrappedMs;
    const reached = lineageUpTo(lineage, log.lastIndex());
    const terms = reached.terms.filter(({ term, first, last }) =>
      [first, last].every((index) => (log.term(index) ?? term) === term),
    );
    this.#lineage = { ...reached, terms };
  }

  static async open(options: LineageRecordOptions): Promise<LineageRecord> {
    const { disk, path, clusterId, logger } = options;
    const stored = await readLineageFile(disk, path, clusterId);
    if (stored.problem !== undefined)
      logger?.warn(
        `the lineage in ${path} is unreadable and will be rewritten`,
        weighty('KVORUM_DATA_AT_RISK', {
          problem: stored.problem,
        }),
      );
    return new LineageRecord(options, stored);
  }

  get bootstrappedMs(): number {
    return this.#bootstrappedMs;
  }

  /** Returns the recorded terms and their index ranges, extended to the last applied entry. */
  at({ appliedIndex, appliedTerm }: AppliedPosition): Lineage {
    if (appliedIndex === 0) return this.#lineage;
    const applied = { terms: [{ term: appliedTerm, mark: '', first: appliedIndex, last: appliedIndex }] };
    return this.#extendedBy(applied);
  }

  /**
   * Records the start of a Raft term: the index of the leader's no-op entry, and the random bytes in that
   * entry that identify this history.
   * @param before The position of the entry that precedes the no-op entry.
   */
  beginTerm(entry: Entry, before: AppliedPosition): void {
    const { index, term } = entry;
    const mark = markOf(entry);
    // After a restart, the log replay applies a term's first entry again. Do not record that term twice.
    if (this.#lineage.terms.some((span) => span.term === term && span.mark === mark)) return;
    if (index === 1 && mark !== '') this.#bootstrappedMs = this.#options.clock.wallMs();
    this.#lineage = this.at(before);
    this.#lineage = this.#extendedBy({ terms: [{ term, mark, first: index, last: index }] });
    this.#save();
  }

  /**
   * Fills the gaps in this node's list of past terms (its lineage) from the leader's list, `leaders`. A node
   * has such gaps if it skipped entries by installing a snapshot. Only terms up to this node's applied index
   * are copied.
   */
  adopt(leaders: Lineage, position: AppliedPosition): void {
    const known = this.at(position);
    const merged = mergeLineages(known, lineageUpTo(leaders, position.appliedIndex));
    if (JSON.stringify(merged) === JSON.stringify(known)) return;
    this.#lineage = merged;
    this.#save();
  }

  /** Stops updating the file. Resolves when the writes that are already queued have finished. */
  close(): Promise<void> {
    this.#closed = true;
    return this.#saving;
  }

  /**
   * Returns the recorded list of terms, merged with the terms of newly applied entries (`applied`). A
   * recorded term that contradicts those entries is dropped, because the applied log is the truth.
   */
  #extendedBy(applied: Lineage): Lineage {
    const terms = this.#lineage.terms.filter((span) => findFork({ terms: [span] }, applied) === undefined);
    return mergeLineages({ ...this.#lineage, terms }, applied);
  }

  #save(): void {
    if (this.#closed || this.#isSaveQueued) return;
    const { disk, path, clusterId, logger } = this.#options;
    this.#isSaveQueued = true;
    this.#saving = this.#saving
      .then(() => {
        this.#isSaveQueued = false;
        const stored = { lineage: this.#lineage, bootstrappedMs: this.#bootstrappedMs };
        return writeLineageFile(disk, path, LATEST_FILE, clusterId, stored);
      })
      .catch((error) => {
        if (!(error instanceof DiskError && error.code === 'NO_SPACE')) return this.onFailure(error);
        logger?.warn(`no disk space to write ${LATEST_FILE}; retrying in the next Raft term`);
      });
  }
}
