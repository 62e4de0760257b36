/**
 * The messages of a reclaim, and their encoding in the client protocol.
 *
 *     begin  := scope:u8                 response: run:varint index:varint compactRevision:varint
 *     poll   := member:varint scope:u8 run:varint index:varint                     response: status
 *     status := step:u8 doneBytes:varint leftBytes:varint beforeBytes:varint afterBytes:varint
 *               problem:string copies:u8
 *
 * A scope or step is its position in its list, and `copies` has a bit for each position.
 */
import { type ByteReader, type ByteWriter, malformed } from '../bytes/varint.ts';

/**
 * - `space`: frees what is compacted and not in use, needs no leader, and promises no erasure.
 * - `compacted`: also erases it.
 * - `all`: first drops all history.
 */
export const RECLAIM_SCOPES = ['space', 'compacted', 'all'] as const;
export const RECLAIM_STEPS = [
  'waiting',
  'files',
  'tables',
  'log',
  'backup',
  'snapshots',
  'unreachable',
  'ended',
] as const;
export const COPY_TYPES = ['replicas', 'backups', 'audit'] as const;

export type ReclaimScope = (typeof RECLAIM_SCOPES)[number];

export interface ReclaimPlan {
  /** A random number, by which a member recognizes later polls. */
  readonly run: number;
  /** A member begins once it has applied this entry. */
  readonly index: number;
  readonly compactRevision: number;
}

export interface ReclaimPoll extends Omit<ReclaimPlan, 'compactRevision'> {
  readonly member: number;
  readonly scope: ReclaimScope;
}

export interface ReclaimStatus {
  readonly step: (typeof RECLAIM_STEPS)[number];
  readonly doneBytes: number;
  readonly leftBytes: number;
  readonly beforeBytes: number;
  readonly afterBytes: number;
  /** At the step `ended`, empty means success. */
  readonly problem: string;
  /** The copies outside its directory that the member knows of. */
  readonly copies: readonly (typeof COPY_TYPES)[number][];
}

export const NO_PROGRESS: Omit<ReclaimStatus, 'step'> = {
  doneBytes: 0,
  leftBytes: 0,
  beforeBytes: 0,
  afterBytes: 0,
  problem: '',
  copies: [],
};

function readChoice<T>(reader: ByteReader, choices: readonly T[]): T {
  const choice = choices[reader.u8()];
  if (choice === undefined) throw malformed('unknown scope or step of a reclaim');
  return choice;
}

export function writeReclaimScope(writer: ByteWriter, scope: ReclaimScope): void {
  writer.u8(RECLAIM_SCOPES.indexOf(scope));
}

export const readReclaimScope = (reader: ByteReader): ReclaimScope => readChoice(reader, RECLAIM_SCOPES);

export function writeReclaimPlan(writer: ByteWriter, { run, index, compactRevision }: ReclaimPlan): void {
  writer.varint(run).varint(index).varint(compactRevision);
}

export function readReclaimPlan(reader: ByteReader): ReclaimPlan {
  return { run: reader.varint(), index: reader.varint(), compactRevision: reader.varint() };
}

export function writeReclaimPoll(writer: ByteWriter, { member, scope, run, index }: ReclaimPoll): void {
  writeReclaimScope(writer.varint(member), scope);
  writer.varint(run).varint(index);
}

export function readReclaimPoll(reader: ByteReader): ReclaimPoll {
  return {
    member: reader.varint(),
    scope: readReclaimScope(reader),
    run: reader.varint(),
    index: reader.varint(),
  };
}

export function writeReclaimStatus(writer: ByteWriter, status: ReclaimStatus): void {
  writer.u8(RECLAIM_STEPS.indexOf(status.step)).varint(status.doneBytes).varint(status.leftBytes);
  writer.varint(status.beforeBytes).varint(status.afterBytes).string(status.problem);
  writer.u8(status.copies.reduce((bits, type) => bits | (1 << COPY_TYPES.indexOf(type)), 0));
}

export function readReclaimStatus(reader: ByteReader): ReclaimStatus {
  const status = {
    step: readChoice(reader, RECLAIM_STEPS),
    doneBytes: reader.varint(),
    leftBytes: reader.varint(),
    beforeBytes: reader.varint(),
    afterBytes: reader.varint(),
    problem: reader.string(),
  };
  const bits = reader.u8();
  return { ...status, copies: COPY_TYPES.filter((_, at) => bits & (1 << at)) };
}
