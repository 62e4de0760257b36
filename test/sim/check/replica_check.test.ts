/** The checker of the part `replicas` accepts what a correct replica may do, and names each way to fail. */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import type { OperationRecord } from '../harness/events/observations.ts';
import { checkReplicas } from '../harness/guarantees/replica_check.ts';
import { perfectRun } from './perfect_store.ts';

const TEMPLATE = perfectRun(1, 1).operations[0]!;
const shared = { maxStaleMs: 100, clockRate: 1 };
const processOf = new Map([
  ['a', shared],
  ['b', shared],
  ['slow', { maxStaleMs: 100, clockRate: 0.5 }],
]);

/** Names the checks that fail if `writer` gets revision 5 at time 0, and then `reader` reads revision 4. */
function failedChecks(writer: string, reader: string, atMs: number, read: Partial<OperationRecord> = {}) {
  const base = { ...TEMPLATE, outcome: 'ok', level: 'eventual', atRevision: 0 } as const;
  const operations: OperationRecord[] = [
    { ...base, id: 0, client: writer, kind: 'put', invokedMs: -1, settledMs: 0, revision: 5 },
    { ...base, id: 1, client: reader, kind: 'get', invokedMs: atMs, settledMs: 900, revision: 4, ...read },
  ];
  return checkReplicas(operations, [], { processOf, ends: [] }).map(({ check }) => check);
}

test('reports a read at any level when it misses a write of its own process', () => {
  for (const level of ['linearizable', 'sequential', 'eventual'] as const)
    assert.equal(failedChecks('a', 'a', 0, { level }), ['replica own write']);
  assert.equal(failedChecks('a', 'b', 1), ['replica own write']);
});

test('accepts a read when it has the write, overlaps it, is historical or is from another process', () => {
  assert.equal(failedChecks('a', 'a', 500, { revision: 5 }), []);
  assert.equal(failedChecks('a', 'b', 0), []);
  assert.equal(failedChecks('a', 'a', 500, { atRevision: 4 }), []);
  assert.equal(failedChecks('slow', 'a', 1), []);
});

test("reports a weak read only when it is older than maxStaleMs by the replica's clock", () => {
  assert.equal(failedChecks('remote', 'a', 100), []);
  assert.equal(failedChecks('remote', 'a', 101), ['replica staleness']);
  assert.equal(failedChecks('remote', 'slow', 200), []);
  assert.equal(failedChecks('remote', 'slow', 201), ['replica staleness']);
  assert.equal(failedChecks('a', 'remote', 500), []);
});

test('reports a replica when it ends with a different, a missing or an extra record', () => {
  const messages = (...rows: string[]): string[] => {
    const ends = [{ name: 'p1', revision: 9, rows, clusterRows: ['x', 'y'] }];
    return checkReplicas([], [], { processOf, ends }).map(({ message }) => message);
  };
  assert.equal(messages('x', 'y'), []);
  assert.equal(messages('x', 'z'), ['at revision 9, p1 has z where the cluster has y']);
  assert.equal(messages('x'), ['at revision 9, p1 has nothing where the cluster has y']);
  assert.equal(messages('x', 'y', 'z'), ['at revision 9, p1 has z where the cluster has nothing']);
});

test.run();
