/** Filters audit log records and formats them for display. */
import { isDenial } from '../../security/audit/denials.ts';
import { type LogLine, logLines } from '../../security/audit/log_lines.ts';
import type { Disk } from '../../storage/disk/disk.ts';

/** The record fields from docs/formats/audit.md. They are typed `unknown` because the file is untrusted. */
interface Fields {
  readonly time?: unknown;
  readonly event?: unknown;
  readonly user?: unknown;
  readonly door?: unknown;
  readonly address?: unknown;
  readonly operation?: unknown;
  readonly keys?: unknown;
  readonly ranges?: unknown;
  readonly result?: unknown;
}

export interface RecordFilter {
  readonly user?: string | undefined;
  readonly sinceMs?: number | undefined;
  readonly operation?: string | undefined;
  readonly denied?: boolean | undefined;
}

/** Yields the matching records. Skips malformed lines, which `kvorum audit verify` reports. */
export async function* readRecords(
  disk: Disk,
  directory: string,
  filter: RecordFilter,
): AsyncGenerator<{ readonly line: string; readonly fields: Fields }> {
  for await (const lines of logLines(disk, directory)) {
    for (const line of lines) {
      const fields = fieldsOf(line);
      if (fields !== undefined && matchesFilter(fields, filter))
        yield { line: line.bytes.toString(), fields };
    }
  }
}

function fieldsOf({ bytes, isComplete }: LogLine): Fields | undefined {
  if (!isComplete) return undefined;
  try {
    const parsed: unknown = JSON.parse(bytes.toString());
    return typeof parsed === 'object' && parsed !== null ? { ...parsed } : undefined;
  } catch {
    // The line is not valid JSON, so skip it.
    return undefined;
  }
}

function matchesFilter(fields: Fields, { user, sinceMs, operation, denied }: RecordFilter): boolean {
  return (
    (user === undefined || fields.user === user) &&
    (operation === undefined || fields.operation === operation) &&
    (denied !== true || isDenial(fields.result)) &&
    (sinceMs === undefined || Date.parse(String(fields.time)) >= sinceMs)
  );
}

/**
 * Fields left out of the trailing `name=value` list, because they have their own column or are not displayed.
 */
const FIXED_FIELDS: readonly string[] = [
  'sequence',
  'time',
  'event',
  'user',
  'by',
  'door',
  'address',
  'operation',
  'keys',
  'ranges',
  'result',
  'hash',
  'previous',
  'signature',
];

/** `2026-12-24T08:00:00.000Z  ann  rest 10.0.0.7  put app/x  OK  revision=12 tookMs=1.2` */
export function recordText(fields: Fields): string {
  const { time, event, user, door, address, operation, keys, ranges, result } = fields;
  const parts = [String(time)];
  if (event === 'call') {
    parts.push(user === undefined ? '-' : String(user), [door ?? '-', address].filter(isDefined).join(' '));
    parts.push([operation, ...listOf(keys), ...listOf(ranges).map(rangeText)].join(' '), String(result));
  } else parts.push(`[${[event, operation].filter(isDefined).join(' ')}]`);
  const others = Object.entries(fields).filter(([name]) => !FIXED_FIELDS.includes(name));
  parts.push(others.map(([name, value]) => `${name}=${formatValue(value)}`).join(' '));
  return parts.join('  ').trimEnd();
}

const isDefined = (value: unknown): boolean => value !== undefined;
const listOf = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : []);
const formatValue = (value: unknown): string =>
  typeof value === 'object' ? JSON.stringify(value) : String(value);

function rangeText(range: unknown): string {
  const { from, to }: { readonly from?: unknown; readonly to?: unknown } = Object(range);
  return `[${String(from)}, ${to === undefined ? 'the end' : String(to)})`;
}
