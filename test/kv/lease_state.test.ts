/**
 * Tests the encoded lease rows. They always equal a fresh encoding of the table and never change after they
 * are captured.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { LeaseIndex } from '../../src/kv/lease_index.ts';
import { LeaseTable } from '../../src/kv/lease_table.ts';
import {
  EncodedLeases,
  LEASE_ROW_BYTES,
  type LeaseRow,
  leaseRowAt,
  leaseRowsOf,
} from '../../src/kv/model/lease_state.ts';
import { firstSeed } from '../support/budget.ts';
import { SeededRandom } from '../support/random.ts';
import { test } from '../support/suite.ts';

function rowsIn(table: LeaseTable): LeaseRow[] {
  return table.ids().map((id) => {
    const lease = table.get(id);
    if (lease === undefined) throw new Error(`lease ${id} is listed and not there`);
    const { ttlMs, expiresAtMs, keys } = lease;
    return { id, ttlMs, expiresAtMs, keys };
  });
}

function read(rows: Uint8Array): LeaseRow[] {
  return Array.from({ length: rows.length / LEASE_ROW_BYTES }, (_, at) => leaseRowAt(rows, at));
}

const step = fc.oneof(
  fc.record({
    type: fc.constant('grant' as const),
    count: fc.integer({ min: 1, max: 700 }),
    ttlMs: fc.maxSafeNat(),
  }),
  fc.record({ type: fc.constant('remove' as const), every: fc.integer({ min: 1, max: 5 }) }),
  fc.record({
    type: fc.constant('renew' as const),
    every: fc.integer({ min: 1, max: 5 }),
    nowMs: fc.maxSafeNat(),
  }),
  fc.record({
    type: fc.constant('keys' as const),
    every: fc.integer({ min: 1, max: 5 }),
    more: fc.integer({ min: 0, max: 9 }),
  }),
  fc.record({ type: fc.constant('restore' as const) }),
);

test('saves all leases in grant order after any sequence of changes', async () => {
  await fc.assert(
    fc.property(fc.array(step, { minLength: 1, maxLength: 20 }), (steps) => {
      let table = new LeaseTable();
      for (const one of steps) {
        const before = table.capture();
        const copy = before === undefined ? undefined : new Uint8Array(before.rows);
        if (one.type === 'grant') {
          for (let n = 0; n < one.count; n++) table.grant(table.chooseId(), one.ttlMs, n);
        } else if (one.type === 'restore') {
          const restored = new LeaseTable();
          restored.restore(before);
          table = restored;
        } else {
          for (const [at, id] of table.ids().entries()) {
            if (at % one.every !== 0) continue;
            if (one.type === 'remove') table.remove(id);
            else if (one.type === 'renew') assert.ok(table.renew(id, one.nowMs));
            else table.adjustKeyCount(table.get(id)!, one.more);
          }
        }
        // The earlier capture is a point-in-time snapshot and must not have changed.
        if (before !== undefined) assert.equal(before.rows, copy);
        const rows = rowsIn(table);
        const captured = table.capture();
        assert.equal(captured === undefined ? [] : read(captured.rows), rows);
        if (captured !== undefined) assert.equal(captured.rows, leaseRowsOf(rows));
      }
    }),
    { numRuns: 60 },
  );
});

test('finds, orders and expires leases as a Map does, for IDs that differ in any of their bits', () => {
  const random = new SeededRandom(firstSeed());
  const table = new LeaseTable();
  const model = new Map<bigint, LeaseRow>();
  for (let nowMs = 0; nowMs < 60_000; nowMs++) {
    const id = BigInt.asIntN(64, BigInt(1 + random.below(400)) << BigInt(random.pick([0, 16, 32, 55])));
    const lease = model.get(id);
    assert.equal(table.get(id), lease);
    // The table grows and shrinks in turns.
    const isGrowing = nowMs % 10_000 < 5_000;
    if (lease === undefined) {
      const ttlMs = 1 + random.below(8_000);
      if (isGrowing) model.set(id, table.grant(id, ttlMs, nowMs));
    } else if (random.chance(0.3)) {
      table.remove(id);
      model.delete(id);
    } else {
      table.renew(id, nowMs);
      table.adjustKeyCount(lease, 1);
      model.set(id, { ...lease, expiresAtMs: nowMs + lease.ttlMs, keys: lease.keys + 1 });
    }
    if (nowMs % 500 !== 0) continue;
    assert.equal(table.ids(), [...model.keys()]);
    const due = [...model.values()].filter(({ expiresAtMs }) => expiresAtMs <= nowMs);
    assert.equal(
      new Set(table.due(nowMs, model.size).map((one) => one.id)),
      new Set(due.map((one) => one.id)),
    );
    for (const one of due) {
      table.remove(one.id);
      model.delete(one.id);
    }
    if (random.chance(0.1)) table.restore(table.capture());
  }
});

test('keeps the lease table in proportion to the number of live leases', () => {
  const table = new LeaseTable();
  let oldest = 0;
  const ids: bigint[] = [];
  for (let n = 0; n < 20_000; n++) {
    const id = table.chooseId();
    ids.push(id);
    table.grant(id, 1_000, n);
    if (table.size > 100) table.remove(ids[oldest++] as bigint);
  }
  assert.ok(table.heldBytes < 100 * 200, `${table.heldBytes} bytes`);
  assert.equal(read(table.capture()!.rows), rowsIn(table));
});

test('visits few rows when one ID is granted and revoked again and again among many leases', () => {
  const rows = new EncodedLeases();
  const index = new LeaseIndex(rows);
  for (let id = 1n; id <= 10_000n; id++) index.add(rows.add(id, 1, 1, 0));
  let visits = 0;
  const idLow = rows.idLow.bind(rows);
  rows.idLow = (row) => {
    visits++;
    return idLow(row);
  };
  for (let round = 0; round < 2_000; round++) {
    rows.remove(index.find(1n));
    index.add(rows.add(1n, 1, 1, 0));
  }
  assert.ok(visits < 50 * 2_000, `${visits} visits`);
});

test.run();
