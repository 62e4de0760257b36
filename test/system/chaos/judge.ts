/**
 * Verifies a round by checking client and watcher observations against each other and against the final
 * cluster state.
 *
 * Each check returns messages that name the keys and revisions involved. An empty list means that the round
 * passed.
 */
import { join } from 'node:path';
import { ClockBounds } from '../../sim/harness/events/clock_bounds.ts';
import { EventHistory } from '../../sim/harness/events/event_history.ts';
import type { OperationRecord, Violation, WatcherRecord } from '../../sim/harness/events/observations.ts';
import { checkStoreTime, checkTtlPeriods, keyTtlPeriods } from '../../sim/harness/guarantees/lease_check.ts';
import { checkReadLevels } from '../../sim/harness/guarantees/read_level_check.ts';
import { checkRevisions } from '../../sim/harness/guarantees/revision_check.ts';
import { checkSessions } from '../../sim/harness/guarantees/session_check.ts';
import { checkWatches } from '../../sim/harness/guarantees/watch_check.ts';
import { Command } from '../../support/processes.ts';
import type { StoredEntry, StoredEvent } from './direct_node.ts';

export interface Evidence {
  readonly operations: readonly OperationRecord[];
  readonly watchers: readonly WatcherRecord[];
  /** The final state, on which all nodes agree. */
  readonly settled: {
    readonly fromRevision: number;
    readonly toRevision: number;
    readonly events: readonly StoredEvent[];
    readonly entries: readonly StoredEntry[];
  };
  /** The wall-clock shifts applied to nodes. `atMs` uses the same clock as the operation records. */
  readonly shifts: readonly { readonly atMs: number; readonly offsetMs: number }[];
  /** Returns the short name of a stored value. */
  readonly nameOf: (value: string) => string;
}

const MAX_FINDINGS = 20;
/**
 * The allowed drift between the wall clock and the recorder's clock, which starts at wall time and advances
 * monotonically.
 */
const CLOCK_TOLERANCE_MS = 5;

/** The history files of a round and the model that checks each. */
export const HISTORY_FILES = [
  { file: 'registers.jsonl', model: 'kv' },
  { file: 'transactions.jsonl', model: 'txn' },
] as const;
const CHECK_SECONDS = 60;

/** Runs `kvorum check-history` on the round's history files and returns the findings. */
export async function checkHistories(directory: string): Promise<string[]> {
  const findings: string[] = [];
  for (const { file, model } of HISTORY_FILES) {
    const words = ['check-history', join(directory, file), '--model', model];
    const command = new Command([...words, '--time-limit', `${CHECK_SECONDS}s`]);
    const timer = setTimeout(() => command.child.kill('SIGKILL'), 2 * CHECK_SECONDS * 1000);
    const { status, stdout, stderr } = await command.ended;
    clearTimeout(timer);
    if (status !== 0)
      findings.push(`${file} (status ${status}): ${stdout.slice(-2_000)}${stderr.slice(-1_000)}`);
  }
  return findings;
}

export function checkRound(evidence: Evidence): string[] {
  const { operations, watchers, nameOf } = evidence;
  const { fromRevision, toRevision, events } = evidence.settled;
  const named = events.map((event) => ({ ...event, value: event.type === 'put' ? nameOf(event.value) : '' }));
  const history = new EventHistory({
    operations,
    watchers,
    settled: { fromRevision, toRevision, events: named },
  });
  const violations = [
    ...history.violations,
    ...checkWatches(watchers, history, { mustReach: toRevision }),
    ...checkSessions(operations, history),
    ...checkRevisions(operations, watchers, history),
    ...checkReadLevels(operations, history),
    ...checkTtls(evidence, history),
    ...checkStoreTime(history),
  ];
  const findings = [...checkDurability(evidence), ...violations.map(formatViolation)];
  return findings.slice(0, MAX_FINDINGS);
}

/**
 * Checks TTL expiry against the possible readings of the nodes' clocks. A shift can outlast its schedule
 * because a paused node reads the clock file late.
 */
function checkTtls({ operations, watchers, shifts }: Evidence, history: EventHistory): readonly Violation[] {
  const settings = shifts.map(({ atMs, offsetMs }, number) => ({
    node: `shift ${number}`,
    fromMs: atMs,
    offsetMs,
    rate: 1,
  }));
  const clocks = new ClockBounds(['right', ...settings.map(({ node }) => node)], settings);
  // Treat the whole round as disturbed. settle.ts checks for late expiry after the cluster has recovered.
  const disturbances = [{ fromMs: 0, toMs: Number.POSITIVE_INFINITY }];
  const options = { clocks, graceMs: 0, disturbances, toleranceMs: CLOCK_TOLERANCE_MS };
  return checkTtlPeriods(keyTtlPeriods(operations, watchers, history), options);
}

/** Checks that the final state contains every acknowledged write to a write-once key. */
function checkDurability({ operations, settled, nameOf }: Evidence): string[] {
  const findings: string[] = [];
  const live = new Map(settled.entries.map((entry) => [entry.key, nameOf(entry.value)]));
  for (const { outcome, steps, client } of operations) {
    if (outcome !== 'ok') continue;
    for (const step of steps) {
      if (step.type !== 'put' || !step.key.startsWith('a/') || live.get(step.key) === step.value) continue;
      findings.push(`${step.key} holds ${live.get(step.key)}; ${client} was told that it is ${step.value}`);
    }
  }
  return findings;
}

function formatViolation({ check, message, details }: Violation): string {
  return `${check}: ${message} ${JSON.stringify(details)}`;
}
