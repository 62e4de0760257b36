/** The rows that stand beside Redis, and what a system must offer to be measured in them. */
import type { Operation } from '../../../harness/load.ts';

export const NODES = { embedded: 0, 'one node': 1, 'three nodes': 3 };
export type Place = keyof typeof NODES;

/** Each has its own connection. */
export const WORKERS = 8;
export const CALLERS = 16;
export const HOUR_MS = 3_600_000;
export const COUNTERS = 1_000;
export const TEXT = 'x'.repeat(64);

export interface Row {
  readonly section: 'jobs' | 'later' | 'log' | 'limiter';
  readonly name: string;
  readonly work: keyof System;
  /** Default: `CALLERS`. */
  readonly callers?: number;
  /** Times single jobs, from the call that adds one to the start of an idle handler. */
  readonly isPickup?: boolean;
  /** The jobs that a worker runs at once. Default: 1. */
  readonly concurrency?: number;
  readonly keepsResults?: boolean;
  /** BullMQ has no groups, and runs plain jobs in such a row. */
  readonly groups?: number;
  /** Kvorum first runs `--large-keys` untimed jobs. */
  readonly isAged?: boolean;
}

export interface Payload {
  readonly n: number;
}

/** A row's work on one system. */
export interface Load extends Partial<AsyncDisposable> {
  readonly call: Operation;
}
export type System = Record<
  'jobs' | 'append' | 'consume' | 'increment' | 'rateLimit',
  (row: Row) => Promise<Load>
>;

const ROWS: readonly Row[] = [
  { section: 'jobs', name: 'plain jobs', work: 'jobs' },
  { section: 'jobs', name: '16 jobs per worker', work: 'jobs', concurrency: 16 },
  { section: 'jobs', name: 'job pickup', work: 'jobs', isPickup: true },
  { section: 'jobs', name: 'jobs in 10 groups', work: 'jobs', groups: 10 },
  { section: 'jobs', name: 'jobs in 20000 groups', work: 'jobs', groups: 20_000 },
  { section: 'jobs', name: 'jobs with results', work: 'jobs', keepsResults: true },
  { section: 'log', name: 'appends by 16', work: 'append' },
  { section: 'log', name: 'lone appends', work: 'append', callers: 1 },
  { section: 'log', name: 'consumed appends', work: 'consume' },
  { section: 'limiter', name: 'increment', work: 'increment' },
  { section: 'limiter', name: 'rate limit', work: 'rateLimit' },
  { section: 'later', name: 'jobs later', work: 'jobs', isAged: true },
];
const SECTIONS_OF: Readonly<Record<Place, readonly Row['section'][]>> = {
  embedded: ['jobs', 'log', 'limiter'],
  'one node': ['jobs', 'log', 'limiter', 'later'],
  'three nodes': ['jobs'],
};
export const REDIS_SECTIONS = SECTIONS_OF['one node'];

/** Returns the rows of a place, by their titles. */
export function rowsOf(place: Place): Map<string, Row> {
  const rows = ROWS.filter(({ section }) => SECTIONS_OF[place].includes(section));
  return new Map(rows.map((row) => [`${place}, ${row.name}`, row]));
}
