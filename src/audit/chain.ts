/**
 * A line of the audit log, and how it hangs on the one before (docs/formats/audit.md).
 *
 *     line := '{"sequence":' N ',' fields ',"hash":"' HASH '"}' LF
 *     HASH := SHA-256(hash of the line before, as text; the line up to ',"hash":')
 *
 * Invariant: a line has at most MAX_LINE_BYTES, so a reader needs no more memory than that for one.
 */
import { hash } from 'node:crypto';

/** What the first record of all follows. */
export const FIRST_HASH = '0'.repeat(64);
export const MAX_LINE_BYTES = 64 * 1024;

const ENDING_LENGTH = ',"hash":""}'.length + FIRST_HASH.length;
const BEGINNING = /^\{"sequence":(\d{1,15}),/;
const ENDING = /^,"hash":"([0-9a-f]{64})"\}$/;

export interface ChainedRecord {
  readonly sequence: number;
  readonly hash: string;
}

/** `fields`: JSON without its braces. */
export function chainedLine(
  sequence: number,
  fields: string,
  previousHash: string,
): { readonly line: string; readonly hash: string } {
  // Hashing flattens this string, so the line is cut from it instead of being joined again.
  const hashed = `${previousHash}{"sequence":${sequence},${fields}`;
  const own = hash('sha256', hashed);
  return { line: `${hashed.slice(previousHash.length)},"hash":"${own}"}\n`, hash: own };
}

/** What a line (without its LF) says of itself; undefined: it is none of an audit log. */
export function recordOf(line: Buffer): ChainedRecord | undefined {
  const sequence = BEGINNING.exec(line.toString('latin1', 0, 32))?.[1];
  const own = ENDING.exec(line.toString('latin1', Math.max(0, line.length - ENDING_LENGTH)))?.[1];
  return sequence === undefined || own === undefined ? undefined : { sequence: Number(sequence), hash: own };
}

/** The hash that a line has to have after the record with `previousHash`. */
export function hashAfter(previousHash: string, line: Buffer): string {
  return hash('sha256', Buffer.concat([Buffer.from(previousHash), line.subarray(0, -ENDING_LENGTH)]));
}

/** As people note it and `kvorum audit verify --head` takes it. */
export const headText = ({ hash, sequence }: ChainedRecord): string => `${hash}:${sequence}`;
