/** The answer of `GET /v1/cluster`, and what it means in plain words. */
import { formatCount, formatSpan } from '../format.ts';

export type Measure =
  `${'writes' | 'reads' | 'watchEvents' | 'failures'}PerSecond` | `${'write' | 'read'}P${50 | 99}Ms`;

export interface Member
  extends Partial<Readonly<Record<Measure | 'lag' | 'dataBytes' | 'memoryBytes', number>>> {
  readonly id: number;
  readonly role: 'leader' | 'voter' | 'learner' | 'spare';
  readonly isUp: boolean;
  readonly health: string;
  readonly version?: string;
  readonly clients: string;
}

export interface Cluster {
  readonly node: number;
  readonly leader: number;
  readonly term: number;
  readonly revision: number;
  readonly nodes: readonly Member[];
  readonly alarms: readonly string[];
  readonly notes: readonly string[];
  readonly backup?: { readonly lagEntries: number; readonly silentMs: number };
}

export interface Verdict {
  readonly tone: 'good' | 'warn' | 'bad' | undefined;
  readonly title: string;
  readonly text: string;
}

/** A running backup asks every few seconds. */
const BACKUP_SILENT_MS = 60_000;

/** A leader that has lost its majority still calls itself leader for a moment. */
export function hasLeader({ leader, nodes }: Cluster): boolean {
  const voters = nodes.filter(({ role }) => role === 'leader' || role === 'voter');
  return leader !== 0 && 2 * voters.filter(({ isUp }) => isUp).length > voters.length;
}

/** Returns the worst news. */
export function verdictOf(cluster: Cluster): Verdict {
  const { node, nodes, alarms, notes } = cluster;
  const up = nodes.filter(({ isUp }) => isUp).length;
  const text =
    nodes.length === 1
      ? 'The store runs on one node, without replication.'
      : `Node ${node} reaches ${up} of ${nodes.length} members.`;
  if (!hasLeader(cluster))
    return { tone: 'bad', title: 'No leader', text: `${text} Writes fail until a majority elects a leader.` };
  if (alarms.length > 0) return { tone: 'bad', title: 'Alarm', text: 'Writes are rejected.' };
  if (nodes.some(({ role, health }) => role === 'leader' && health === 'IMPORT_UNFINISHED'))
    return { tone: 'bad', title: 'Import unfinished', text: 'Writes are rejected.' };
  if (backupVerdictOf(cluster).tone === 'bad')
    return { tone: 'warn', title: 'Degraded', text: `${text} The continuous backup is silent.` };
  const isWell = notes.length === 0 && nodes.every(({ health }) => health === 'ok');
  return isWell ? { tone: 'good', title: 'Healthy', text } : { tone: 'warn', title: 'Degraded', text };
}

/** A node knows only what a backup tells it, so this never calls the archive good. */
export function backupVerdictOf({ backup }: Cluster): Verdict {
  if (backup === undefined)
    return {
      tone: undefined,
      title: 'None seen',
      text: 'No continuous backup has contacted a reachable node in the last 15 minutes.',
    };
  const { lagEntries } = backup;
  const backlog = `Log entries not yet archived: ${lagEntries === 0 ? 'none' : `at most ${formatCount(lagEntries)}`}.`;
  const text = `Last contact ${formatSpan(backup.silentMs)} ago. ${backlog}`;
  return backup.silentMs > BACKUP_SILENT_MS
    ? { tone: 'bad', title: 'Silent', text }
    : { tone: undefined, title: 'Connected', text };
}

/** Rates add up over the members, and of latencies the worst counts. */
export function totalOf(cluster: Cluster | undefined, measure: Measure): number | undefined {
  const values = cluster?.nodes.flatMap((member) => member[measure] ?? []) ?? [];
  if (values.length === 0) return undefined;
  return measure.endsWith('Ms') ? Math.max(...values) : values.reduce((sum, value) => sum + value);
}
