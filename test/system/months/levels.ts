/** The scenarios of the two months, the levels that each measures, and how far a level may rise. */

export const DAYS = 61;
export const FULL_BEAT_MS = 10 * 60_000;
export const SHORT_BEAT_MS = 30 * 60_000;

export interface Scenario {
  readonly site: 'servers' | 'embedded';
  readonly workload: 'idle' | 'trickle' | 'daily';
  /** See event_loop.ts. */
  readonly beatMs: number;
}

export function scenarios(beatMs: number): Scenario[] {
  const workloads = ['idle', 'trickle', 'daily'] as const;
  const sites = ['servers', 'embedded'] as const;
  // A node holds its log for 15 minutes after a backup's request, and a backup asks once a beat.
  const beatOf = (workload: string): number => (workload === 'daily' ? FULL_BEAT_MS : beatMs);
  return sites.flatMap((site) => workloads.map((workload) => ({ site, workload, beatMs: beatOf(workload) })));
}

export const nameOf = ({ site, workload }: Scenario): string => `${site} ${workload}`;

/**
 * A level may rise by `factor`, and then by `slack`. The peak of eight weeks is higher than that of one,
 * because flushes, merges and backups seldom coincide. What grows with time grows ninefold.
 */
export const ALLOWED = {
  heapBytes: { factor: 1, slack: 192 * 1024 },
  files: { factor: 1.5, slack: 0 },
  fileBytes: { factor: 1.5, slack: 0 },
  backupFiles: { factor: 1.5, slack: 0 },
  descriptors: { factor: 1.5, slack: 0 },
  timers: { factor: 1, slack: 5 },
  longestStep: { factor: 2, slack: 0 },
} as const;

export type Level = keyof typeof ALLOWED;
export type Levels = Readonly<Record<Level, number>>;
export const LEVELS = Object.keys(ALLOWED) as Level[];

/** The first week, or the rest. */
export interface Period {
  /** The path of a snapshot from its end. */
  readonly heapSnapshot: string;
  readonly peaks: Omit<Levels, 'heapBytes'>;
}

export function risenLevels(week: Levels, months: Levels): Level[] {
  return LEVELS.filter((level) => months[level] > week[level] * ALLOWED[level].factor + ALLOWED[level].slack);
}
