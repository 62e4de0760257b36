/** Formats the result of a check: builds the diagram of a violation and the text that the CLI prints. */
import type { CheckResult } from './check_result.ts';
import type { Operation } from './model/history.ts';
import { canonical, isList } from './model/json_value.ts';
import { MODELS, type Model, TXN } from './model/models.ts';
import { linesText, type Scene, sceneOf, sceneText } from './scene.ts';
import { formatMicroOp } from './transactions/txn_history.ts';

/**
 * Builds the scene for a result's violation. Returns undefined if there is no violation.
 * @param model the custom model used for the check, if any
 */
export function sceneOfResult(result: CheckResult, model?: Model): Scene | undefined {
  const { violation } = result;
  if (violation !== undefined) {
    const known = model ?? MODELS[result.model];
    const { key, operations, operationsInAll, stuck, order, before, shortest } = violation;
    const where = key === undefined ? '' : ` Key ${JSON.stringify(key)}:`;
    const countText = `${operations.length} of its ${operationsInAll} operations`;
    const suffix = shortest ? 'show it' : 'show it (minimization stopped early)';
    return sceneOf({
      title: `Not linearizable.${where} ${violation.reason}`,
      sentences: [
        operations.length === operationsInAll
          ? `${operations.length} operations:`
          : `${countText} ${suffix}:`,
        ...(before.length > 1 ? ['(whatever the value was before them)'] : []),
      ],
      operations,
      label: (operation) => known?.describe?.(operation) ?? defaultLabel(operation),
      order,
      stuck: new Set([stuck]),
    });
  }
  const anomaly = result.anomalies?.[0];
  if (anomaly === undefined) return undefined;
  const { operations, because } = anomaly;
  return sceneOf({
    title: `Not strictly serializable: ${anomaly.name}: ${anomaly.text}`,
    sentences: [
      ...(because ?? []).map((why, i) => `${i + 1}. ${describeProcess(operations[i]!)}: ${why}`),
      ...(result.anomalies ?? []).slice(1, 6).map(({ name, text }) => `Also ${name}: ${text}`),
    ],
    operations: [...new Set(operations)],
    label: defaultLabel,
    stuck: new Set(because === undefined ? operations.slice(0, 1) : operations),
    arrows: (because ?? []).map((label, i) => ({
      from: operations[i]!,
      to: operations[(i + 1) % operations.length]!,
      label,
    })),
  });
}

function describeProcess(operation: Operation): string {
  const lines = linesText(operation);
  return `process ${operation.process}${lines === '' ? '' : ` (${lines})`}`;
}

/** Returns the default label of an operation, used if the model has no `describe`. */
function defaultLabel({ f, input, output }: Operation): string {
  const value = output ?? input;
  if (value === undefined) return f;
  if (f === TXN && isList(value)) return value.map(formatMicroOp).join(', ');
  return `${f} ${canonical(value)}`;
}

/** Formats the result of a check as human-readable text. */
export function resultText(result: CheckResult, model?: Model): string {
  const { verdict, operations, partitions, undecided = [] } = result;
  const size = `${operations} operations, ${partitions} ${partitions === 1 ? 'part' : 'keys'}, model ${result.model}`;
  if (verdict === 'linearizable') return `linearizable (${size})`;
  const scene = sceneOfResult(result, model);
  if (scene !== undefined) return `${sceneText(scene)}\n\nnot linearizable (${size})`;
  const shown = undecided.slice(0, 10).map(({ key, operations: count, unknown, reason }) => {
    const which = key === undefined ? 'the history' : `key ${JSON.stringify(key)}`;
    return `  ${which}: ${count} operations, ${unknown} of unknown outcome: ${reason}`;
  });
  const more = undecided.length > shown.length ? [`  and ${undecided.length - shown.length} more`] : [];
  return [`undecided (${size})`, ...shown, ...more, ADVICE].join('\n');
}

const ADVICE =
  'Undecided counts as a failure. Many operations of unknown outcome on one key slow the search: use more keys, or a longer --time-limit.';
