/**
 * Tests that adding an id to an encoded command produces the same bytes as encoding the command with that id.
 */
import * as assert from 'uvu/assert';
import type { Command, WriteId } from '../../src/kv/model/command.ts';
import { encodeCommand, hasEmptyWriteId, withWriteId } from '../../src/wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../src/wire/commands/operation_codec.ts';
import { test } from '../support/suite.ts';

/** The return type makes the compiler require an entry for every command type that has an id. */
const commands = (id: WriteId): Record<Extract<Command, { id: WriteId }>['type'], Command> => ({
  write: { type: 'write', id, operation: { type: 'touch', key: Uint8Array.of(1, 2), ttlMs: 300 } },
  txn: { type: 'txn', id, compares: [], success: [], failure: [] },
  leaseGrant: { type: 'leaseGrant', id, lease: 5n, ttlMs: 9_000 },
  leaseRevoke: { type: 'leaseRevoke', id, lease: 5n },
});
const encoded = (id: WriteId) =>
  Object.values(commands(id)).map((command) => new Uint8Array(encodeCommand(command)));

test('stamps a write id of any length into every encoded command that carries one', () => {
  for (const number of [1, 127, 128, 2 ** 32, Number.MAX_SAFE_INTEGER]) {
    const id = { session: number, sequence: number, acknowledgedBelow: 1 };
    assert.equal(
      encoded(NO_WRITE_ID)
        .filter(hasEmptyWriteId)
        .map((bytes) => withWriteId(bytes, id)),
      encoded(id),
    );
    assert.not(encoded(id).some(hasEmptyWriteId));
  }
  assert.not(hasEmptyWriteId(encodeCommand({ type: 'compact', revision: 0 })));
});

test.run();
