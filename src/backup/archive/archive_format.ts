/**
 * Object names in a backup archive (docs/internals/formats/archive.md). The names alone determine which
 * points in time can be restored.
 *
 *     generations/G/log/FIRST-LAST.rREVISION.tFROM-TO.eTERM.log
 *     generations/G/snapshots/INDEX.rREVISION.tTIME.eTERM.snapshot
 *     generations/G/history.N.json
 *     NAME.mMODIFIED.damaged
 *     parts/G/INDEX.eTERM/NNNNNN.part
 *     readers/G.INDEX.ID
 *     leases/TERM.json
 *     leases/wanted.json
 *
 * G is NNNNNNNN-CCCCCCCCCCCCCCCC: a counter from 1 and the cluster id in hexadecimal. A generation is one
 * history of one cluster, so log indexes are unique within it. A reader marker shows that a restore is using
 * the snapshot at INDEX (retention.ts). TERM is the term of the archive lease (archive_lease.ts) under
 * which the object was written. A damage marker says that the segment or snapshot NAME with the modification
 * time MODIFIED is unusable, so it lapses when that object is written again.
 *
 * Invariants:
 * - Names contain only [0-9a-z/_.-], so object stores and request signatures need no escaping.
 * - Names within a folder sort by log index.
 * - Snapshot parts can be numerous, so they have their own prefix and stay out of other listings.
 */
import { KvError } from '../../foundation/errors.ts';

/** Sixteen digits hold every safe integer. */
const INDEX_DIGITS = 16;
const NUMBER_DIGITS = 8;

export const GENERATIONS = 'generations/';
export const PARTS = 'parts/';
export const LEASES = 'leases/';
/** See archive_wait.ts. */
export const WANTED = `${LEASES}wanted.json`;
export const READERS = 'readers/';

export interface Generation {
  /** The folder name under `generations/`. */
  readonly name: string;
  /** Starts at 1 and increases with each generation. */
  readonly number: number;
  /** The 64-bit cluster id in decimal. */
  readonly clusterId: string;
}

/** The committed entries [first, last] of the log. */
export interface LogSegment {
  readonly generation: string;
  readonly first: number;
  readonly last: number;
  /** The store's revision after entry `last`, or 0 if unknown. */
  readonly revision: number;
  /**
   * Timestamps of the first and last entry, on the store's clock. An entry without a timestamp inherits its
   * predecessor's.
   */
  readonly fromMs: number;
  readonly toMs: number;
  readonly leaseTerm: number;
}

/**
 * A full snapshot of the store at `index`. Its object lists the parts, and is written only after they were
 * all read back and verified.
 */
export interface ArchivedSnapshot {
  readonly generation: string;
  /** The last log entry that the snapshot covers. */
  readonly index: number;
  readonly revision: number;
  /** The store's time at `index`. */
  readonly timeMs: number;
  readonly leaseTerm: number;
}

/** Identifies a snapshot. Each lease holder writes at most one snapshot per index. */
type SnapshotId = Pick<ArchivedSnapshot, 'generation' | 'index' | 'leaseTerm'>;

const padded = (value: number, digits: number): string => String(value).padStart(digits, '0');

export function generationOf(number: number, clusterId: string): Generation {
  const cluster = BigInt(clusterId).toString(16).padStart(16, '0');
  return { name: `${padded(number, NUMBER_DIGITS)}-${cluster}`, number, clusterId };
}

/** Returns undefined if `name` is not a generation folder. */
export function parseGeneration(name: string): Generation | undefined {
  const [, number, cluster] = /^(\d{8})-([0-9a-f]{16})$/.exec(name) ?? [];
  if (number === undefined) return undefined;
  return { name, number: Number(number), clusterId: BigInt(`0x${cluster}`).toString() };
}

export const logFolder = (generation: string): string => `${GENERATIONS}${generation}/log/`;
export const snapshotFolder = (generation: string): string => `${GENERATIONS}${generation}/snapshots/`;
export const partsFolder = (generation: string): string => `${PARTS}${generation}/`;

/** Returns the names of both copies of a generation's record (generation_record.ts). */
export const recordNames = (generation: string): string[] =>
  [1, 2].map((copy) => `${GENERATIONS}${generation}/history.${copy}.json`);

/** Returns the generation whose folder contains the object, or undefined if there is none. */
export const generationOfName = (name: string): Generation | undefined =>
  name.startsWith(GENERATIONS) ? parseGeneration(name.split('/')[1]!) : undefined;

export const damageMarkerName = (object: { readonly name: string; readonly modifiedMs: number }): string =>
  `${object.name}.m${object.modifiedMs}.damaged`;
export const isDamageMarker = (name: string): boolean => /^generations\/.*\.m\d+\.damaged$/.test(name);

export function segmentName(segment: LogSegment): string {
  const { generation, first, last, revision, fromMs, toMs, leaseTerm } = segment;
  const indexes = `${padded(first, INDEX_DIGITS)}-${padded(last, INDEX_DIGITS)}`;
  return `${logFolder(generation)}${indexes}.r${revision}.t${fromMs}-${toMs}.e${leaseTerm}.log`;
}

export function snapshotName(snapshot: ArchivedSnapshot): string {
  const { generation, index, revision, timeMs, leaseTerm } = snapshot;
  return `${snapshotFolder(generation)}${padded(index, INDEX_DIGITS)}.r${revision}.t${timeMs}.e${leaseTerm}.snapshot`;
}

/** Returns the folder that holds a snapshot's parts. */
export function partFolder({ generation, index, leaseTerm }: SnapshotId): string {
  return `${partsFolder(generation)}${padded(index, INDEX_DIGITS)}.e${leaseTerm}/`;
}

/** Returns undefined if `name` is not a snapshot part. */
export function parsePart(name: string): SnapshotId | undefined {
  const [, generation, index, leaseTerm] = PART.exec(name) ?? [];
  if (generation === undefined) return undefined;
  return { generation, index: Number(index), leaseTerm: Number(leaseTerm) };
}

/** @param id An alphanumeric id, unique to each reader. */
export const readerName = ({ generation, index }: ArchivedSnapshot, id: string): string =>
  `${READERS}${generation}.${padded(index, INDEX_DIGITS)}.${id}`;

/** Returns the snapshot that a reader marker protects, or undefined if `name` is not a marker. */
export function parseReader(name: string): Pick<SnapshotId, 'generation' | 'index'> | undefined {
  const [, generation, index] = READER.exec(name) ?? [];
  return generation === undefined ? undefined : { generation, index: Number(index) };
}

export const partName = (folder: string, number: number): string => `${folder}${padded(number, 6)}.part`;

const SEGMENT = /^generations\/([0-9a-f-]+)\/log\/(\d{16})-(\d{16})\.r(\d+)\.t(\d+)-(\d+)\.e(\d+)\.log$/;
const PART = /^parts\/([0-9a-f-]+)\/(\d{16})\.e(\d+)\/\d+\.part$/;
const READER = /^readers\/([0-9a-f-]+)\.(\d{16})\.[0-9a-z]+$/;
const SNAPSHOT = /^generations\/([0-9a-f-]+)\/snapshots\/(\d{16})\.r(\d+)\.t(\d+)\.e(\d+)\.snapshot$/;

/** Returns undefined if `name` is not a log segment. */
export function parseSegment(name: string): LogSegment | undefined {
  const match = SEGMENT.exec(name);
  const numbers = match?.slice(2).map(Number) ?? [];
  const [first, last, revision, fromMs, toMs, leaseTerm] = numbers;
  if (match === null || first === undefined || last === undefined || !numbers.every(Number.isSafeInteger))
    return undefined;
  if (first < 1 || last < first) return undefined;
  return {
    generation: match[1]!,
    first,
    last,
    revision: revision!,
    fromMs: fromMs!,
    toMs: toMs!,
    leaseTerm: leaseTerm!,
  };
}

/** Returns undefined if `name` is not a snapshot. */
export function parseSnapshot(name: string): ArchivedSnapshot | undefined {
  const match = SNAPSHOT.exec(name);
  const numbers = match?.slice(2).map(Number) ?? [];
  if (match === null || !numbers.every(Number.isSafeInteger)) return undefined;
  const [index, revision, timeMs, leaseTerm] = numbers as [number, number, number, number];
  return { generation: match[1]!, index, revision, timeMs, leaseTerm };
}

export const leaseName = (term: number): string => `${LEASES}${padded(term, INDEX_DIGITS)}.json`;

/** Returns the term of a lease object, or undefined if `name` is not a lease object. */
export function parseLeaseTerm(name: string): number | undefined {
  const term = Number(/^leases\/(\d{16})\.json$/.exec(name)?.[1] ?? Number.NaN);
  return Number.isSafeInteger(term) ? term : undefined;
}

export function damagedObject(name: string, problem: string): KvError {
  return new KvError('CORRUPT', `${name}: ${problem}`, { details: { file: name, problem } });
}

/** Returns true if an error says that an object is damaged or missing, as opposed to unreachable. */
export const isDamage = (error: unknown): error is KvError =>
  error instanceof KvError && (error.code === 'CORRUPT' || damagedName(error) !== undefined);

/** Returns the name of the damaged or missing object that caused an error, if the error names one. */
export function damagedName(error: unknown): string | undefined {
  if (!(error instanceof KvError) || !['CORRUPT', 'NOT_FOUND'].includes(error.code)) return undefined;
  const file = error.details?.['file'];
  return typeof file === 'string' && (file.startsWith(GENERATIONS) || file.startsWith(PARTS))
    ? file
    : undefined;
}
