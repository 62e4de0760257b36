/**
 * Checks that replicas have equal state: counters and metadata at every applied index, all records at one
 * revision, and the hashes that the public API reports.
 */

import { KvError } from '../../../../src/foundation/errors.ts';
import type { StoredRecord } from '../../../../src/foundation/record.ts';
import type { NodeId } from '../../../../src/raft/types.ts';
import type { World } from '../../../../src/sim/world.ts';
import { crc32 } from '../../../../src/storage/crc32.ts';
import type { Engine } from '../../../../src/storage/engine/engine_port.ts';
import type { ClusterHash } from '../../../../src/wire/messages/maintenance_messages.ts';
import type { Report } from './violation.ts';

interface StateCounters {
  readonly revision: number;
  readonly compactRevision: number;
  readonly timeMs: number;
  readonly sessions: number;
}

interface Observation extends StateCounters {
  readonly by: NodeId;
  /** The checksum of the state machine's metadata, or undefined if it has not been computed. */
  sum: number | undefined;
}

/**
 * Observations this far below the newest index are discarded. A node that lags further is compared again once
 * it catches up.
 */
const RETAINED_INDEXES = 20_000;

/**
 * Checks that all nodes have equal state at an equal applied index, across restarts. The first observation of
 * an index is the reference for later ones.
 *
 * A few counters are compared at every observed index. At some indexes, so is a checksum of the state
 * machine's metadata (sessions and their results, revision, clock). `compareStates` compares the records
 * themselves.
 */
export class AppliedState {
  readonly #report: Report;
  readonly #seen = new Map<number, Observation>();
  #newest = 0;

  constructor(report: Report) {
    this.#report = report;
  }

  at(id: NodeId, index: number, counters: StateCounters): void {
    const seen = this.#seen.get(index);
    if (seen === undefined) {
      this.#seen.set(index, { ...counters, by: id, sum: undefined });
      if (index > this.#newest) this.#newest = index;
      if (this.#seen.size > 2 * RETAINED_INDEXES) this.#prune();
      return;
    }
    for (const name of ['revision', 'compactRevision', 'timeMs', 'sessions'] as const) {
      if (counters[name] === seen[name]) continue;
      this.#report(
        'equal state at an equal index',
        id,
        `at applied index ${index}, ${name} is ${counters[name]} on node ${id} and was ${seen[name]} on node ${seen.by}`,
        { index, figure: name, values: [seen[name], counters[name]], nodes: [seen.by, id] },
      );
      return;
    }
  }

  /**
   * Compares the metadata checksum at `index`.
   * REQUIRES: `at` was called for this index.
   */
  sumAt(id: NodeId, index: number, sum: number): void {
    const seen = this.#seen.get(index);
    if (seen === undefined) return;
    if (seen.sum === undefined) seen.sum = sum;
    else if (seen.sum !== sum) {
      this.#report(
        'equal state at an equal index',
        id,
        `at applied index ${index}, sessions or clock of node ${id} differ from what another node had there (checksum ${sum}, not ${seen.sum})`,
        { index, sums: [seen.sum, sum] },
      );
    }
  }

  #prune(): void {
    for (const index of this.#seen.keys())
      if (index < this.#newest - RETAINED_INDEXES) this.#seen.delete(index);
  }
}

const PAGE_RECORDS = 500;
const PAGE_BYTES = 256 * 1024;
const START = new Uint8Array(0);

interface ReadableNode {
  readonly id: NodeId;
  readonly engine: Engine;
}

interface StateChecksum {
  readonly records: number;
  readonly sum: number;
}

/** @throws KvError CORRUPT or STORAGE_FAILED if the node cannot read all its records */
async function checksumState({ engine }: ReadableNode, revision: number): Promise<StateChecksum> {
  let records = 0;
  let sum = 0;
  await forEachRecord(engine, revision, (record) => {
    records++;
    sum = checksumRecord(record, sum);
  });
  return { records, sum };
}

/**
 * Compares the full state of nodes at one revision: every live key with its metadata, and the system rows.
 *
 * Reads at a fixed revision are unaffected by concurrent writes, so the cluster need not pause. Each node is
 * scanned through its own engine, including its tables, into a checksum. Individual records are compared only
 * if the checksums differ.
 *
 * REQUIRES: every node has reached `revision` and none has compacted it until this resolves.
 */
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
  return (
    difference ?? (at < rows.length ? `it lacks ${rows[at]}` : 'a second comparison showed no difference')
  );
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

export function describeRecord({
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

const TRIES = 20;
const PAUSE_MS = 250;

/**
 * At the end of a run, uses the public hash API to check that all members hold the same keys at one revision.
 *
 * Checks that every member responds within `TRIES` attempts and that all hashes are equal.
 * REQUIRES: all faults are healed.
 */
export async function compareHashes(world: World, report: Report): Promise<void> {
  let lastProblem = 'no member answered';
  for (let tries = 0; tries < TRIES; tries++) {
    const response = await fetchHashes(world);
    if (response instanceof KvError) lastProblem = `${response.code} ${response.message}`;
    else {
      const { revision, members, differing } = response;
      if (differing.length > 0) {
        const list = members.map(({ id, hash }) => `node ${id}: ${hash?.hash ?? 'none'}`).join(', ');
        report('cluster hash', undefined, `members differ at revision ${revision}: ${list}`, {
          revision,
          differing,
        });
        return;
      }
      // A learner whose add request lost its response has no machine.
      const silent = members.filter(({ id, hash }) => hash === undefined && world.nodes.has(id));
      if (silent.length === 0) return;
      lastProblem = silent.map(({ id, problem }) => `node ${id}: ${problem}`).join(', ');
    }
    await world.sleep(PAUSE_MS);
  }
  report('cluster hash', undefined, `no hash of every member in ${TRIES} tries: ${lastProblem}`);
}

async function fetchHashes(world: World): Promise<ClusterHash | KvError> {
  try {
    return await world.admin().maintenance.hash({ timeoutMs: 5_000 });
  } catch (error) {
    if (error instanceof KvError) return error;
    throw error;
  }
}
