/**
 * The steps that copy another store's history into a new store, revision by revision (imports.ts), and the
 * state between them. Keys are stored keys (keyspace.ts).
 */
import type { AuthChange } from './auth_types.ts';

/** A place in the source's history: change number `sub` of a revision. */
export interface Position {
  readonly revision: number;
  readonly sub: number;
}

export const START: Position = { revision: 0, sub: 0 };

export const comparePositions = (a: Position, b: Position): number =>
  a.revision - b.revision || a.sub - b.sub;

export interface ImportedLease {
  readonly lease: bigint;
  readonly ttlMs: number;
}

/** One version of a key. A delete has version 0, and no value or lease. `ttlMs` is that of the lease. */
export interface ImportedChange extends Position, ImportedLease {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly createRevision: number;
  readonly version: number;
}

/** What a snapshot of the source says about itself. */
export interface ImportSource {
  readonly clusterId: bigint;
  readonly revision: number;
  /** The history is complete above this revision. */
  readonly compactRevision: number;
  /** Equals `compactRevision` unless a compaction was still removing versions. */
  readonly settledRevision: number;
  readonly enablesAuth: boolean;
}

/** `run` is the importer's ID. The store accepts steps only from the importer that sent the last `begin`. */
export type ImportStep =
  | {
      readonly step: 'begin';
      readonly run: number;
      readonly source: ImportSource;
      /** Builds the source's users and roles in an empty table. */
      readonly accounts: readonly AuthChange[];
    }
  | {
      readonly step: 'changes';
      readonly run: number;
      /** The step holds every change from `from` up to, but not including, `to`. */
      readonly from: Position;
      readonly to: Position;
      readonly changes: readonly ImportedChange[];
    }
  | { readonly step: 'leases'; readonly run: number; readonly leases: readonly ImportedLease[] }
  /** Run 0 ends any importer's work. `secret` signs tokens if the source had authentication enabled. */
  | { readonly step: 'finish'; readonly run: number; readonly secret: Uint8Array };

export type ImportCommand = ImportStep & { readonly type: 'import' };

export interface RunningImport {
  readonly run: number;
  /** Describes the snapshot that the import began with. Each later `begin` updates only `enablesAuth`. */
  readonly source: ImportSource;
  /** The first change that the store lacks. */
  readonly next: Position;
  /** Whether the store's users and roles came from the source. */
  readonly ownsAccounts: boolean;
}

/** 'restored': the store was built offline, and its leases start with the first command of a leader. */
export type ImportState = RunningImport | 'restored';
