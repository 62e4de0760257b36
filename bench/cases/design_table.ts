/** Prints the group `design` as two tables: the peers with their ratios, and then the design's targets. */
import type { BenchResult, Emit } from '../harness/result.ts';

export const TARGET = 'target';
const WIDTHS = [36, 10, 12, 12, 7];

const rate = ({ opsPerSecond = 0 }: BenchResult): string => Math.round(opsPerSecond).toLocaleString('en-US');
const withP95 = (row: BenchResult): string =>
  row.p95Us === undefined ? rate(row) : `${rate(row)}; ${row.p95Us.toFixed(1)} us`;

function line(cells: readonly string[], widths = WIDTHS, leftCells = 2): string {
  return cells.map((cell, at) => cell[at < leftCells ? 'padEnd' : 'padStart'](widths[at]!)).join(' ');
}

/** REQUIRES: a case comes as Kvorum's row and the peer's, or as the target's, Kvorum's and the floor's. */
export function designTable(log: (line: string) => void): Emit {
  const targetLine = (cells: string[]): string => line(cells, [26, 19, 19, 19], 1);
  let rows: BenchResult[] = [];
  let hasTargets = false;
  log('\nCalls a second, with values of 1 KiB. Above 1, Kvorum is faster.');
  log(line(['case', 'beside', 'Kvorum', 'peer', 'ratio']));
  return (row) => {
    rows.push(row);
    const isTarget = rows[0]!.peer === TARGET;
    if (rows.length < (isTarget ? 3 : 2)) return;
    if (isTarget && !hasTargets) {
      hasTargets = true;
      log("\nThe design's targets, embedded and without fsync: calls a second, and p95.");
      log("A floor is a program that makes only the case's system calls, copies and checksums.");
      log(targetLine(['case', TARGET, 'Kvorum', 'floor']));
    }
    const ratio = (rows[0]!.opsPerSecond! / row.opsPerSecond!).toFixed(2);
    log(
      isTarget
        ? targetLine([row.case, ...rows.map(withP95)])
        : line([row.case, row.peer, ...rows.map(rate), ratio]),
    );
    rows = [];
  };
}
