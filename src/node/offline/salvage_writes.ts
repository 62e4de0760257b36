/**
 * Recovers a single-node store whose log holds a put over a record in a damaged table block. A start cannot
 * replay that put, because it needs the record's version number. This replay restarts such a key at version
 * 1, with the put's value, and flushes the result.
 *
 * Invariants:
 * - Nothing else is guessed: any other read of a damaged block ends the salvage, and so does a logged
 *   compare that the restart of a key could decide differently.
 * - The log is only read, and flushes are atomic, so the call can be repeated after a crash.
 */

import type { MaybePromise } from '../../foundation/record.ts';
import { parseExpiryRow } from '../../kv/expiry.ts';
import type { Command, Operation } from '../../kv/model/command.ts';
import { rangeContains, SPACE_SYSTEM, SPACE_USER } from '../../kv/model/keyspace.ts';
import { keyOfLeaseRow } from '../../kv/model/lease_rows.ts';
import { walkRange } from '../../kv/ranges/txn_ranges.ts';
import { ENTRY_COMMAND, type Entry } from '../../raft/types.ts';
import type { KvEngine } from '../../storage/engine/engine_port.ts';
import { NEWEST } from '../../storage/engine/prefetch.ts';
import { salvageEntries } from '../../storage/log/salvage.ts';
import { decodeCommand } from '../../wire/commands/command_codec.ts';
import { decodeEntry } from '../../wire/commands/entry_codec.ts';
import { OfflineStore, type OfflineStoreOptions } from './offline_store.ts';

/**
 * REQUIRES: the directory is locked.
 * @throws KvError CORRUPT if the tree does not open or a command other than such a put needs damaged data
 */
export async function salvageWrites(
  options: OfflineStoreOptions,
  logPath: string,
  onKeyRestarted: (storedKey: Uint8Array) => void,
): Promise<void> {
  const compared: ComparedKeys[] = [];
  let indexed: Set<string> | undefined;
  const mayRestartKey = (key: Uint8Array): boolean => {
    indexed ??= indexedKeys(store.engine);
    // The lost record's index row would stay behind.
    if (indexed.has(textOf(key))) return false;
    if (compared.some(({ start, end }) => rangeContains(start, end, key))) return false;
    onKeyRestarted(new Uint8Array(key));
    return true;
  };
  const store = await OfflineStore.open({ ...options, mayRestartKey });
  const visitLog = (visit: (entry: Entry) => MaybePromise<void>): Promise<unknown> =>
    salvageEntries(options.disk, logPath, store.index, async (entries) => {
      for (const entry of entries) await visit(entry);
    });
  try {
    await visitLog(({ kind, data }) => {
      if (kind === ENTRY_COMMAND)
        decodeEntry(data, (command) => addCompared(decodeCommand(command), compared));
    });
    await visitLog((entry) => store.apply(entry));
    await store.checkpoint();
  } finally {
    await store.close();
  }
}

/** Without `end`, the single key `start`. */
interface ComparedKeys {
  readonly start: Uint8Array;
  readonly end: Uint8Array | undefined;
}

/** Adds the keys whose version or create revision is compared. A compare with 0 only tests for existence. */
function addCompared(command: Command | Operation, compared: ComparedKeys[]): void {
  if (command.type === 'asUser') addCompared(command.command, compared);
  if (command.type !== 'txn') return;
  for (const { target, number, key, end } of command.compares) {
    if ((target === 'version' || target === 'createRevision') && number !== 0)
      compared.push({ start: new Uint8Array(key), end: end && new Uint8Array(end) });
  }
  for (const operation of [...command.success, ...command.failure]) addCompared(operation, compared);
}

/** Returns the keys that have a lease or an expiry time. */
function indexedKeys(engine: KvEngine): Set<string> {
  const keys = new Set<string>();
  const rows = { start: Uint8Array.of(SPACE_SYSTEM), end: Uint8Array.of(SPACE_USER), revision: NEWEST };
  const walk = { ...rows, reverse: false, maxKeys: Number.POSITIVE_INFINITY, withValues: () => false };
  walkRange(engine, walk, ({ key: row }) => {
    const key = keyOfLeaseRow(row) ?? parseExpiryRow(row)?.key;
    if (key !== undefined) keys.add(textOf(key));
    return true;
  });
  return keys;
}

function textOf(key: Uint8Array): string {
  return Buffer.from(key).toString('latin1');
}
