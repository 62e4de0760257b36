/**
 * A scene is the content of a violation diagram, shared by the text and HTML renderers. Its time axis shows
 * only the order of events, not durations.
 */
import { isUnknown } from './model/compiled.ts';
import type { Operation } from './model/history.ts';

/** An operation with its place in a `Scene`. */
export interface SceneOperation {
  readonly operation: Operation;
  readonly label: string;
  /** 1-based position in the longest valid linearization, or undefined if the operation is not part of it. */
  readonly place?: number | undefined;
  /** True if the operation cannot be linearized. */
  readonly stuck: boolean;
  /**
   * Positions of the invocation and return among all displayed events. `to` is undefined if the outcome is
   * unknown.
   */
  readonly from: number;
  readonly to: number | undefined;
}

/** A labeled arrow between two operations of a `Scene`. */
export interface SceneArrow {
  readonly from: Operation;
  readonly to: Operation;
  readonly label: string;
}

/** A violation laid out as a diagram. `sceneOfResult` returns one, and `pictureHtml` draws it. */
export interface Scene {
  readonly title: string;
  /** Description of the violation, one sentence per line. */
  readonly sentences: readonly string[];
  /** Sorted by invocation time. */
  readonly operations: readonly SceneOperation[];
  readonly arrows: readonly SceneArrow[];
  /** Number of positions on the time axis. */
  readonly positions: number;
}

interface SceneParts {
  readonly title: string;
  readonly sentences: readonly string[];
  readonly operations: readonly Operation[];
  readonly label: (operation: Operation) => string;
  readonly order?: readonly Operation[];
  readonly stuck?: ReadonlySet<Operation>;
  readonly arrows?: readonly SceneArrow[];
}

export function sceneOf(parts: SceneParts): Scene {
  const { title, sentences, label, order = [], stuck = new Set(), arrows = [] } = parts;
  const operations = [...parts.operations].sort((x, y) => x.invokedAt - y.invokedAt);
  const moments: { at: number; isEnd: boolean; operation: Operation }[] = [];
  for (const operation of operations) {
    moments.push({ at: operation.invokedAt, isEnd: false, operation });
    if (!isUnknown(operation)) moments.push({ at: operation.returnedAt, isEnd: true, operation });
  }
  moments.sort((x, y) => x.at - y.at || Number(x.isEnd) - Number(y.isEnd));
  const from = new Map<Operation, number>();
  const to = new Map<Operation, number>();
  moments.forEach(({ isEnd, operation }, position) => {
    (isEnd ? to : from).set(operation, position);
  });
  const places = new Map(order.map((operation, i) => [operation, i + 1]));
  return {
    title,
    sentences,
    arrows,
    positions: moments.length,
    operations: operations.map((operation) => ({
      operation,
      label: label(operation),
      place: places.get(operation),
      stuck: stuck.has(operation),
      from: from.get(operation) ?? 0,
      to: to.get(operation),
    })),
  };
}

/** Formats an operation's line numbers in the history file. */
export function linesText({ invokeLine, returnLine }: Operation): string {
  if (invokeLine === undefined) return '';
  if (returnLine === undefined || returnLine === invokeLine) return `line ${invokeLine}`;
  return `lines ${invokeLine}-${returnLine}`;
}

const TEXT_COLUMNS = 56;
const TEXT_OPERATIONS = 60;

/** Renders a scene as plain text, with one line and one timeline bar per operation. */
export function sceneText(scene: Scene): string {
  const shown = scene.operations.slice(-TEXT_OPERATIONS);
  const first = Math.min(...shown.map(({ from }) => from));
  const span = Math.max(1, scene.positions - first);
  const columns = Math.min(TEXT_COLUMNS, span * 6);
  const column = (position: number): number =>
    Math.max(0, Math.floor(((position - first) * (columns - 1)) / span));
  const names = shown.map(({ operation }) => `process ${operation.process}`);
  const nameWidth = Math.max(...names.map((name) => name.length));
  const labels = shown.map(({ label }) => (label.length > 40 ? `${label.slice(0, 37)}...` : label));
  const labelWidth = Math.max(...labels.map((label) => label.length));
  const lines = [scene.title, ...scene.sentences.map((sentence) => `  ${sentence}`), ''];
  const left = scene.operations.length - shown.length;
  if (left > 0) lines.push(`  (${left} earlier operations are not shown here)`);
  shown.forEach((one, i) => {
    const start = column(one.from);
    const end = one.to === undefined ? columns : Math.max(start + 1, column(one.to));
    const bar = `${' '.repeat(start)}|${'-'.repeat(Math.max(0, end - start - 1))}${one.to === undefined ? '...' : '|'}`;
    const mark = one.stuck ? '!' : ' ';
    const place = one.place === undefined ? '' : `#${one.place}  `;
    const row = `${mark} ${names[i]!.padEnd(nameWidth)}  ${labels[i]!.padEnd(labelWidth)}  ${bar.padEnd(columns + 4)} ${place}${linesText(one.operation)}`;
    lines.push(row.trimEnd());
  });
  return lines.join('\n');
}
