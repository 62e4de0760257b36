/** Tests how much log a leader retains for a follower that loads a large snapshot. */

import * as assert from 'uvu/assert';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { Housekeeping } from '../../src/node/background/housekeeping.ts';
import type { Applier } from '../../src/node/replication/applier.ts';
import type { Health } from '../../src/node/replication/health.ts';
import type { Engine } from '../../src/storage/engine/engine_port.ts';
import { test } from '../support/suite.ts';

const GIB = 1024 ** 3;
const SNAPSHOT_INDEX = 100;
const APPLIED_INDEX = 900;

/** Runs one round of housekeeping, and returns whether the entries after the snapshot are still there. */
async function retains(gib: { tree: number; log: number; spare: number }): Promise<boolean> {
  let firstIndex = 1;
  const housekeeping = new Housekeeping({
    engine: {
      durable: { index: APPLIED_INDEX },
      history: { unflushedBytes: 0 },
      stats: () => ({ tree: { sizeBytes: gib.tree * GIB } }),
      releaseIdleMemory: () => undefined,
      tidy: () => undefined,
    } as unknown as Engine,
    applier: {
      appliedIndex: APPLIED_INDEX,
      appliedBytes: 0,
      appliedConfiguration: { members: [1, 2, 3] },
    } as unknown as Applier,
    log: {
      firstIndex: () => firstIndex,
      lastIndex: () => APPLIED_INDEX,
      sizeBytes: () => gib.log * GIB,
      bytesAfter: () => 0,
      roll: async () => undefined,
      cut: (index) => {
        firstIndex = index + 1;
      },
    },
    config: parseConfig({ storage: { logRetainBytes: 0 } }).storage,
    clock: { monotonicMs: () => 0, wallMs: () => 0 },
    health: { policy: { freesSpace: false, spendsSpace: true } } as Health,
    spareBytes: () => gib.spare * GIB,
    followersNeedAfter: () => SNAPSHOT_INDEX,
    onFailure: (error) => assert.unreachable(String(error)),
  });
  housekeeping.run();
  await housekeeping.idle();
  return firstIndex <= SNAPSHOT_INDEX + 1;
}

test('retains the log that grows while a follower loads a large snapshot', async () => {
  assert.ok(await retains({ tree: 2, log: 3, spare: 50 }));
  assert.ok(await retains({ tree: 0, log: 0.9, spare: 1 }), 'a small store retains 1 GiB');
});

test('gives a follower up when the log is too large for the store or for the disk', async () => {
  assert.not.ok(await retains({ tree: 2, log: 7, spare: 50 }));
  assert.not.ok(await retains({ tree: 2, log: 3, spare: 5 }));
});

test.run();
