/**
 * Names of the objects of an archive (docs/formats/archive.md). A listing of names alone says which moments can be restored.
 *
 *     generations/G/log/FIRST-LAST.rREVISION.tFROM-TO.eTERM.log
 *     generations/G/snapshots/INDEX.rREVISION.tTIME.eTERM.snapshot
 *     parts/G/INDEX.eTERM/NNNNNN.part
 *     readers/G.INDEX.ID
 *     leases/TERM.json
 *
 * G is NNNNNNNN-CCCCCCCCCCCCCCCC: a number from 1 and the cluster's id in hexadecimal. A generation is one history of one cluster: log indexes are unique in it.
 * A reader's mark says that somebody restores from the snapshot at INDEX (reading_mark.ts). TERM is the term of the archive's lease (archive_lease.ts) under which the object was written.
 *
 * Invariants: names have only [0-9a-z/_.-], so that every object store and every signature takes them as they are; those of a folder sort by log index; parts
 * of snapshots, of which there may be many, lie where listing the others does not meet them.
 */
import { KvError } from '../../errors.ts';

/** Sixteen digits hold every safe integer. */
const INDEX_DIGITS = 16;
const NUMBER_DIGITS = 8;

export const GENERATIONS = 'generations/';
export const PARTS = 'parts/';
export const LEASES = 'leases/';
export const READERS = 'readers/';

export interface Generation {
  /** Folder below `generations/`. */
  readonly name: string;
  /** From 1; the newest has the highest. */
  readonly number: number;
  /** Decimal, 64 bits. */
  readonly clusterId: string;
}

/** The committed entries [first, last] of the log. */
export interface LogSegment {
  readonly generation: string;
  readonly first: number;
  readonly last: number;
  /** The store's revision after `last`; 0: not known. */
  readonly revision: number;
  /** Times of the first and the last entry, by the store's clock. Entries without a time count with the one before them. */
  readonly fromMs: number;
  readonly toMs: number;
  readonly leaseTerm: number;
}

/** A whole store as of `index`. Under this name lies the list of its parts, written after all of them were read back and checked. */
export interface ArchivedSnapshot {
  readonly generation: string;
  /** The last log entry that it covers. */
  readonly index: number;
  readonly revision: number;
  /** The store's time at `index`. */
  readonly timeMs: number;
  readonly leaseTerm: number;
}

/** One archiver writes one snapshot at an index. */
export type SnapshotPlace = Pick<ArchivedSnapshot, 'generation' | 'index' | 'leaseTerm'>;

const padded = (value: number, digits: number): string => String(value).padStart(digits, '0');

export function generationOf(number: number, clusterId: string): Generation {
  const cluster = BigInt(clusterId).toString(16).padStart(16, '0');
  return { name: `${padded(number, NUMBER_DIGITS)}-${cluster}`, number, clusterId };
}

/** undefined: not the name of a generation's folder. */
export function parseGeneration(name: string): Generation | undefined {
  const [, number, cluster] = /^(\d{8})-([0-9a-f]{16})$/.exec(name) ?? [];
  if (number === undefined) return undefined;
  return { name, number: Number(number), clusterId: BigInt(`0x${cluster}`).toString() };
}

export const logFolder = (generation: string): string => `${GENERATIONS}${generation}/log/`;
export const snapshotFolder = (generation: string): string => `${GENERATIONS}${generation}/snapshots/`;
export const partsFolder = (generation: string): string => `${PARTS}${generation}/`;

export function segmentName(segment: LogSegment): string {
  const { generation, first, last, revision, fromMs, toMs, leaseTerm } = segment;
  const indexes = `${padded(first, INDEX_DIGITS)}-${padded(last, INDEX_DIGITS)}`;
  return `${logFolder(generation)}${indexes}.r${revision}.t${fromMs}-${toMs}.e${leaseTerm}.log`;
}

export function snapshotName(snapshot: ArchivedSnapshot): string {
  const { generation, index, revision, timeMs, leaseTerm } = snapshot;
  return `${snapshotFolder(generation)}${padded(index, INDEX_DIGITS)}.r${revision}.t${timeMs}.e${leaseTerm}.snapshot`;
}

/** Where the parts of a snapshot lie. */
export function partFolder({ generation, index, leaseTerm }: SnapshotPlace): string {
  return `${partsFolder(generation)}${padded(index, INDEX_DIGITS)}.e${leaseTerm}/`;
}

/** undefined: not the name of a part. */
export function parsePart(name: string): SnapshotPlace | undefined {
  const [, generation, index, leaseTerm] = PART.exec(name) ?? [];
  if (generation === undefined) return undefined;
  return { generation, index: Number(index), leaseTerm: Number(leaseTerm) };
}

/** @param id letters and digits, another one for each reader */
export const readerName = ({ generation, index }: ArchivedSnapshot, id: string): string =>
  `${READERS}${generation}.${padded(index, INDEX_DIGITS)}.${id}`;

/** What somebody reads; undefined: not the name of a reader's mark. */
export function parseReader(name: string): Pick<SnapshotPlace, 'generation' | 'index'> | undefined {
  const [, generation, index] = READER.exec(name) ?? [];
  return generation === undefined ? undefined : { generation, index: Number(index) };
}

export const partName = (folder: string, number: number): string => `${folder}${padded(number, 6)}.part`;

const SEGMENT = /^generations\/([0-9a-f-]+)\/log\/(\d{16})-(\d{16})\.r(\d+)\.t(\d+)-(\d+)\.e(\d+)\.log$/;
const PART = /^parts\/([0-9a-f-]+)\/(\d{16})\.e(\d+)\/\d+\.part$/;
const READER = /^readers\/([0-9a-f-]+)\.(\d{16})\.[0-9a-z]+$/;
const SNAPSHOT = /^generations\/([0-9a-f-]+)\/snapshots\/(\d{16})\.r(\d+)\.t(\d+)\.e(\d+)\.snapshot$/;

/** undefined: not the name of a log segment. */
export function parseSegment(name: string): LogSegment | undefined {
  const match = SEGMENT.exec(name);
  const numbers = match?.slice(2).map(Number) ?? [];
  const [first, last, revision, fromMs, toMs, leaseTerm] = numbers;
  if (match === null || first === undefined || last === undefined || !numbers.every(Number.isSafeInteger))
    return undefined;
  if (first < 1 || last < first) return undefined;
  return {
    generation: match[1]!,
    ...{ first, last, revision: revision!, fromMs: fromMs!, toMs: toMs!, leaseTerm: leaseTerm! },
  };
}

/** undefined: not the name of a snapshot. */
export function parseSnapshot(name: string): ArchivedSnapshot | undefined {
  const match = SNAPSHOT.exec(name);
  const numbers = match?.slice(2).map(Number) ?? [];
  if (match === null || !numbers.every(Number.isSafeInteger)) return undefined;
  const [index, revision, timeMs, leaseTerm] = numbers as [number, number, number, number];
  return { generation: match[1]!, index, revision, timeMs, leaseTerm };
}

export const leaseName = (term: number): string => `${LEASES}${padded(term, INDEX_DIGITS)}.json`;

/** The term of a lease object; undefined: the name is none of one. */
export function parseLeaseTerm(name: string): number | undefined {
  const term = Number(/^leases\/(\d{16})\.json$/.exec(name)?.[1] ?? Number.NaN);
  return Number.isSafeInteger(term) ? term : undefined;
}

export function damagedObject(name: string, problem: string): KvError {
  return new KvError('CORRUPT', `${name}: ${problem}`, { details: { file: name, problem } });
}
