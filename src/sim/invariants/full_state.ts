/**
 * Compares the full state of nodes at one revision: every live key with its metadata, and the system rows.
 *
 * Reads at a fixed revision are unaffected by concurrent writes, so the cluster need not pause. Each node is
 * scanned through its own engine, including its tables, into a checksum. Individual records are compared only
 * if the checksums differ.
 */

import type { StoredRecord } from '../../foundation/record.ts';
import type { NodeId } from '../../raft/types.ts';
import { crc32 } from '../../storage/crc32.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import type { Report } from './violation.ts';

const PAGE_RECORDS = 500;
const PAGE_BYTES = 256 * 1024;
const START = new Uint8Array(0);

export interface ReadableNode {
  readonly id: NodeId;
  readonly engine: Engine;
}

export interface StateChecksum {
  readonly records: number;
  readonly sum: number;
}

/** @throws KvError CORRUPT or STORAGE_FAILED if the node cannot read all its records */
export async function checksumState({ engine }: ReadableNode, revision: number): Promise<StateChecksum> {
  let records = 0;
  let sum = 0;
  await forEachRecord(engine, revision, (record) => {
    records++;
    sum = checksumRecord(record, sum);
  });
  return { records, sum };
}

/** REQUIRES: every node has reached `revision` and none has compacted it until this resolves. */
export async function compareStates(
  nodes: readonly ReadableNode[],
  revision: number,
  report: Report,
): Promise<void> {
  let first: { node: ReadableNode; state: StateChecksum } | undefined;
  for (const node of nodes) {
    const state = await checksumState(node, revision);
    if (first === undefined) first = { node, state };
    else if (state.sum !== first.state.sum || state.records !== first.state.records) {
      const difference = await firstDifference(first.node.engine, node.engine, revision);
      report(
        'equal state at an equal index',
        node.id,
        `at revision ${revision}, node ${node.id} has ${state.records} records and node ${first.node.id} has ${first.state.records}: ${difference}`,
        { revision, nodes: [first.node.id, node.id], records: [first.state.records, state.records] },
      );
    }
  }
}

async function firstDifference(a: Engine, b: Engine, revision: number): Promise<string> {
  const rows: string[] = [];
  await forEachRecord(a, revision, (record) => rows.push(describeRecord(record)));
  let at = 0;
  let difference: string | undefined;
  await forEachRecord(b, revision, (record) => {
    const row = describeRecord(record);
    if (difference === undefined && rows[at] !== row) {
      difference = `it has ${row} where the other one has ${rows[at] ?? 'nothing'}`;
    }
    at++;
  });
  return difference ?? (at < rows.length ? `it lacks ${rows[at]}` : 'a second look showed no difference');
}

/** Visits every record at `revision`. The callback must copy a record to keep it after returning. */
export async function forEachRecord(
  engine: Engine,
  revision: number,
  visit: (record: StoredRecord) => void,
): Promise<void> {
  let start = START;
  for (;;) {
    const scanned = engine.scan({
      start,
      end: undefined,
      revision,
      reverse: false,
      limit: PAGE_RECORDS,
      maxBytes: PAGE_BYTES,
      keysOnly: false,
    });
    // Do not await a synchronous page: its records are valid only in this event loop turn.
    const { records, more } = scanned instanceof Promise ? await scanned : scanned;
    for (const record of records) visit(record);
    const last = records.at(-1);
    if (!more || last === undefined) return;
    start = new Uint8Array(last.key.length + 1);
    start.set(last.key);
  }
}

function checksumRecord(record: StoredRecord, sum: number): number {
  const { modRevision, createRevision, version, subRevision, flags, lease, expiresAtMs } = record;
  const metadata = `${record.key.length} ${record.value.length} ${modRevision} ${createRevision} ${version} ${subRevision} ${flags} ${lease} ${expiresAtMs}`;
  return crc32(record.value, crc32(record.key, crc32(metadata, sum)));
}

function describeRecord({
  key,
  value,
  modRevision,
  createRevision,
  version,
  expiresAtMs,
}: StoredRecord): string {
  const shown = Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1');
  const expiry = expiresAtMs === 0 ? '' : `, expires at ${expiresAtMs}`;
  return `${JSON.stringify(shown)} (modRevision ${modRevision}, createRevision ${createRevision}, version ${version}, ${value.length} bytes with checksum ${crc32(value)}${expiry})`;
}
