/**
 * Renders the screen of `kvorum top`: a summary, a table with one row per member, and warnings.
 *
 * CJK characters and emoji take two columns, and combining marks take none. Terminals disagree on joined
 * emoji, so lines that contain them may be truncated slightly early.
 *
 * Invariants:
 * - The output fits the window's width and height. A narrow window shows fewer columns.
 * - Untrusted text is escaped.
 */
import { oneLine } from '../../foundation/observability/text_lines.ts';
import type { TopNode, TopView } from '../../service/cluster_view.ts';

export interface Window {
  readonly columns: number;
  readonly rows: number;
  readonly hasColours: boolean;
}

interface Column {
  readonly title: string;
  /** Columns with a higher rank are dropped first in a narrow window. */
  readonly rank: number;
  readonly isText?: boolean;
  readonly cell: (node: TopNode) => string;
}

const COLUMNS: readonly Column[] = [
  { title: 'node', rank: 0, cell: ({ id }) => String(id) },
  { title: 'role', rank: 0, isText: true, cell: ({ role }) => role },
  { title: 'health', rank: 0, isText: true, cell: ({ health }) => oneLine(health) },
  { title: 'lag', rank: 1, cell: ({ lag }) => formatCount(lag) },
  { title: 'writes/s', rank: 2, cell: ({ writesPerSecond }) => formatCount(writesPerSecond) },
  { title: 'reads/s', rank: 2, cell: ({ readsPerSecond }) => formatCount(readsPerSecond) },
  { title: 'events/s', rank: 5, cell: ({ watchEventsPerSecond }) => formatCount(watchEventsPerSecond) },
  { title: 'failed/s', rank: 6, cell: ({ failuresPerSecond }) => formatCount(failuresPerSecond) },
  { title: 'write p50', rank: 7, cell: ({ writeP50Ms }) => formatLatency(writeP50Ms) },
  { title: 'write p99', rank: 3, cell: ({ writeP99Ms }) => formatLatency(writeP99Ms) },
  { title: 'read p50', rank: 7, cell: ({ readP50Ms }) => formatLatency(readP50Ms) },
  { title: 'read p99', rank: 3, cell: ({ readP99Ms }) => formatLatency(readP99Ms) },
  { title: 'data', rank: 4, cell: ({ dataBytes }) => formatSize(dataBytes) },
  { title: 'memory', rank: 4, cell: ({ memoryBytes }) => formatSize(memoryBytes) },
  { title: 'version', rank: 9, isText: true, cell: ({ version }) => oneLine(version ?? '-') },
  { title: 'clients', rank: 8, isText: true, cell: ({ clients }) => oneLine(clients) },
];
const COLUMN_GAP = 2;

const BOLD = '\x1b[1m';
const RED = '\x1b[31m';
const REVERSED = '\x1b[7m';
const RESET = '\x1b[0m';

/** Renders only the table, at full width, for pipes and files. */
export function plainTable({ nodes }: TopView): string {
  return tableOf(nodes, Number.POSITIVE_INFINITY)
    .map((line) => line.trimEnd())
    .join('\n');
}

/** @param problem Why the displayed data is not current. */
export function topLines(view: TopView, window: Window, clock: string, problem = ''): string[] {
  const { columns, rows, hasColours } = window;
  const styled = (line: string, style: string): string => (hasColours ? style + line + RESET : line);
  const cut = (line: string): string => truncateTo(line, columns);
  const [heading = '', ...table] = tableOf(view.nodes, columns);
  const notes = [problem, ...view.notes].filter((note) => note !== '').map(oneLine);
  const head = summaryLines(view, clock).map(cut);
  // The table has priority over the notes, and reports how many rows it omits.
  const availableRows = Math.max(1, rows - head.length - 1 - Math.min(notes.length, 2));
  const isTruncated = table.length > availableRows;
  const visibleRows = isTruncated ? table.slice(0, availableRows - 1) : table;
  const lines = [
    ...head,
    styled(padTo(heading, Math.min(columns, widthOf(heading)), 'right'), REVERSED),
    ...visibleRows.map((line, at) => {
      const node = view.nodes[at]!;
      if (!node.isUp || node.health !== 'ok') return styled(line, RED);
      return node.role === 'leader' ? styled(line, BOLD) : line;
    }),
    ...(isTruncated
      ? [cut(`and ${table.length - visibleRows.length} more: enlarge the window to see them`)]
      : []),
    ...notes.map((note) => styled(cut(note), RED)),
  ];
  return lines.slice(0, rows);
}

function summaryLines({ clusterId, leader, term, revision, nodes }: TopView, clock: string): string[] {
  const up = nodes.filter(({ isUp }) => isUp);
  const sum = (of: (node: TopNode) => number | undefined): string => {
    const known = up.map(of).filter((value) => value !== undefined);
    return known.length === 0 ? '-' : formatCount(known.reduce((total, value) => total + value, 0));
  };
  const rates = [
    `${sum((node) => node.writesPerSecond)} writes/s`,
    `${sum((node) => node.readsPerSecond)} reads/s`,
    `${sum((node) => node.watchEventsPerSecond)} watch events/s`,
  ];
  const leaderText = leader === 0 ? 'no leader' : `node ${leader} leads in term ${term}`;
  return [
    `${clock}  ${leaderText}, revision ${revision}, cluster ${oneLine(clusterId)}`,
    `${up.length} of ${nodes.length} members answer, ${rates.join(', ')}  (q to quit)`,
  ];
}

/** Returns the header line and one line per node. */
function tableOf(nodes: readonly TopNode[], columns: number): string[] {
  const all = COLUMNS.map((column) => {
    const cells = [column.title, ...nodes.map(column.cell)];
    return { column, cells, width: Math.max(...cells.map(widthOf)) };
  });
  let left = columns + COLUMN_GAP;
  const fitting = new Set(
    all
      .toSorted((a, b) => a.column.rank - b.column.rank)
      .filter(({ column, width }) => {
        if (column.rank > 0 && left < width + COLUMN_GAP) return false;
        left -= width + COLUMN_GAP;
        return true;
      }),
  );
  const chosen = all.filter((one) => fitting.has(one));
  return [0, ...nodes.map((_, at) => at + 1)].map((at) =>
    truncateTo(
      chosen
        .map(({ column, cells, width }) => padTo(cells[at]!, width, column.isText ? 'right' : 'left'))
        .join(' '.repeat(COLUMN_GAP)),
      columns,
    ),
  );
}

/** Formats a number compactly: `0.3`, `42`, `9876`, `12.3k`, `4.6M`. */
function formatCount(value: number | undefined): string {
  if (value === undefined) return '-';
  if (value < 10) return String(Math.round(value * 10) / 10);
  if (value < 10_000) return String(Math.round(value));
  const [unit, scale] = value < 1e6 ? ['k', 1e3] : value < 1e9 ? ['M', 1e6] : ['G', 1e9];
  return `${(value / Number(scale)).toFixed(1)}${unit}`;
}

function formatLatency(ms: number | undefined): string {
  if (ms === undefined) return '-';
  if (ms >= 10_000) return `${Math.round(ms / 1_000)} s`;
  return `${ms >= 10 ? Math.round(ms) : ms >= 1 ? ms.toFixed(1) : ms.toFixed(2)} ms`;
}

function formatSize(bytes: number | undefined): string {
  if (bytes === undefined) return '-';
  const gib = bytes / 1024 ** 3;
  return gib >= 1 ? `${gib.toFixed(1)} GiB` : `${Math.round(bytes / 1024 ** 2)} MiB`;
}

const ZERO_WIDTH = /^[\p{Mn}\p{Me}]$/u;
const DOUBLE_WIDTH =
  /^[\u1100-\u115f\u2e80-\u303e\u3041-\u4dbf\u4e00-\ua4cf\ua960-\ua97f\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6\u{1f300}-\u{1f64f}\u{1f680}-\u{1f6ff}\u{1f900}-\u{1f9ff}\u{20000}-\u{3fffd}]$/u;

const columnsOf = (char: string): number => (ZERO_WIDTH.test(char) ? 0 : DOUBLE_WIDTH.test(char) ? 2 : 1);

export function widthOf(text: string): number {
  let width = 0;
  for (const char of text) width += columnsOf(char);
  return width;
}

/** Truncates text to `width` terminal columns. */
export function truncateTo(text: string, width: number): string {
  let left = width;
  let cut = '';
  for (const char of text) {
    left -= columnsOf(char);
    if (left < 0) break;
    cut += char;
  }
  return cut;
}

function padTo(text: string, width: number, side: 'left' | 'right'): string {
  const spaces = ' '.repeat(Math.max(0, width - widthOf(text)));
  return side === 'left' ? spaces + text : text + spaces;
}
