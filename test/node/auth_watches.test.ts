/**
 * Tests watches that lose their read permission on this node, when the revocation is current and when it is
 * already superseded.
 */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import type { AuthGate } from '../../src/node/calls/auth/auth_gate.ts';
import { AuthWatches } from '../../src/node/calls/reads/watches.ts';
import { test } from '../support/suite.ts';

/**
 * Revokes a watch's read permission. Returns the error code that the watcher receives and whether the watch
 * was cancelled.
 * @param backWhenFresh true if an entry that this node has not yet applied restores the permission
 */
async function revokeDuringWatch(backWhenFresh: boolean): Promise<{ code: string; cancelled: boolean }> {
  let mayRead = true;
  let cancelled = false;
  const gate = {
    checkKeys: () => {
      if (!mayRead) throw new KvError('PERMISSION_DENIED', 'no right to read');
    },
  } as unknown as AuthGate;
  const watches = new AuthWatches(gate, async () => {
    mayRead = backWhenFresh;
  });
  const request = { start: Uint8Array.of(1), rangeEnd: undefined };
  const code = await new Promise<string>((resolve) => {
    const end = (error: Error) => resolve((error as KvError).code);
    const cancel = () => {
      cancelled = true;
    };
    mayRead = false;
    watches.endForbidden([{ ...request, identity: undefined, end, cancel }]);
    assert.ok(cancelled, 'at once: the next event may be none of its business');
  });
  return { code, cancelled };
}

test('fails a watch when its permission was revoked', async () => {
  assert.is((await revokeDuringWatch(false)).code, 'PERMISSION_DENIED');
});

test('ends a watch with UNAVAILABLE when a lagging node has not seen its permission restored', async () => {
  assert.is((await revokeDuringWatch(true)).code, 'UNAVAILABLE');
});

test.run();
