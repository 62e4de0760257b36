/** Finds out whether a store's feature level allows an operation, without raising the level. */
import { NO_OPTIONS, type StoreCore } from '../client/store_core.ts';
import { hasCode } from '../foundation/errors.ts';
import type { Operation } from '../kv/model/command.ts';
import { NO_WRITE_ID } from '../wire/commands/operation_codec.ts';

/**
 * Sends a transaction that writes nothing. A node below the level refuses its unused branch.
 * @throws KvError as any write, except UNSUPPORTED
 */
export async function isSupported(core: StoreCore, operation: Operation): Promise<boolean> {
  const command = { type: 'txn', id: NO_WRITE_ID, compares: [], success: [], failure: [operation] } as const;
  try {
    core.accept('txn', await core.write(command, NO_OPTIONS));
    return true;
  } catch (error) {
    if (hasCode(error, 'UNSUPPORTED')) return false;
    throw error;
  }
}
