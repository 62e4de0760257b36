/**
 * The line format and hash chain of the audit log (docs/formats/audit.md).
 *
 *     line := '{"sequence":' N ',' fields ',"hash":"' HASH '"}' LF
 *     HASH := SHA-256(hash of the previous line, as text; the line up to ',"hash":')
 *
 * Invariant: a line has at most `MAX_LINE_BYTES`, which bounds a reader's memory per line.
 */
import { hash } from 'node:crypto';

/** Serves as the previous hash for the very first record. */
export const FIRST_HASH = '0'.repeat(64);
export const MAX_LINE_BYTES = 64 * 1024;

const LINE_SUFFIX_LENGTH = ',"hash":""}'.length + FIRST_HASH.length;
const LINE_PREFIX = /^\{"sequence":(\d{1,15}),/;
const LINE_SUFFIX = /^,"hash":"([0-9a-f]{64})"\}$/;

export interface ChainedRecord {
  readonly sequence: number;
  readonly hash: string;
}

/** Builds a log line and its hash. `fields` is a JSON object without its braces. */
export function chainedLine(
  sequence: number,
  fields: string,
  previousHash: string,
): { readonly line: string; readonly hash: string } {
  // Hashing flattens this string, so the line is cut from it instead of being joined again.
  const hashed = `${previousHash}{"sequence":${sequence},${fields}`;
  const lineHash = hash('sha256', hashed);
  return { line: `${hashed.slice(previousHash.length)},"hash":"${lineHash}"}\n`, hash: lineHash };
}

/**
 * Parses the sequence number and hash from a line without its LF. Returns undefined if the line is not an
 * audit record.
 */
export function parseRecord(line: Buffer): ChainedRecord | undefined {
  const sequence = LINE_PREFIX.exec(line.toString('latin1', 0, 32))?.[1];
  const lineHash = LINE_SUFFIX.exec(
    line.toString('latin1', Math.max(0, line.length - LINE_SUFFIX_LENGTH)),
  )?.[1];
  return sequence === undefined || lineHash === undefined
    ? undefined
    : { sequence: Number(sequence), hash: lineHash };
}

/** Computes the expected hash of a line that follows the record with `previousHash`. */
export function expectedLineHash(previousHash: string, line: Buffer): string {
  return hash('sha256', Buffer.concat([Buffer.from(previousHash), line.subarray(0, -LINE_SUFFIX_LENGTH)]));
}

/** Formats a chain head for display and for `kvorum audit verify --head`. */
export const headText = ({ hash, sequence }: ChainedRecord): string => `${hash}:${sequence}`;
