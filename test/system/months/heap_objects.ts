/**
 * Measures the live objects of this process from a heap snapshot. Unlike `heapUsed`, that leaves out compiled
 * code and what else V8 keeps for itself, and it tells what has grown.
 */
import { readFileSync, rmSync } from 'node:fs';

/** The bytes of live objects, by constructor or by kind. */
export type HeapObjects = ReadonlyMap<string, number>;

interface HeapSnapshot {
  readonly snapshot: { readonly meta: { readonly node_fields: string[]; readonly node_types: [string[]] } };
  readonly nodes: readonly number[];
  readonly strings: readonly string[];
}

const KINDS: ReadonlySet<string> = new Set([
  ...['object', 'array', 'closure', 'number', 'bigint'],
  ...['string', 'concatenated string', 'sliced string'],
]);

/** Reads and removes the file of a snapshot. */
export function takeHeapObjects(path: string): HeapObjects {
  const { snapshot, nodes, strings }: HeapSnapshot = JSON.parse(readFileSync(path, 'utf8'));
  rmSync(path);
  const { node_fields: fields, node_types: types } = snapshot.meta;
  const [typeAt, nameAt, sizeAt] = ['type', 'name', 'self_size'].map((field) => fields.indexOf(field));
  const bytes = new Map<string, number>();
  for (let at = 0; at < nodes.length; at += fields.length) {
    const kind = types[0][nodes[at + typeAt!]!]!;
    if (!KINDS.has(kind)) continue;
    const name = kind === 'object' ? strings[nodes[at + nameAt!]!]! : `(${kind})`;
    bytes.set(name, (bytes.get(name) ?? 0) + nodes[at + sizeAt!]!);
  }
  return bytes;
}

export const totalBytes = (objects: HeapObjects): number =>
  [...objects.values()].reduce((sum, bytes) => sum + bytes, 0);

/** Names the kinds that have grown most. */
export function describeGrowth(before: HeapObjects, after: HeapObjects): string {
  return [...after]
    .map(([name, bytes]) => ({ name, bytes: bytes - (before.get(name) ?? 0) }))
    .sort((one, other) => other.bytes - one.bytes)
    .slice(0, 5)
    .map(({ name, bytes }) => `${name} +${bytes}`)
    .join(', ');
}
