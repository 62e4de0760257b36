/**
 * Stores the active feature level in the replicated state, under one key in the system key space.
 *
 *     key   := 0x00 'v'
 *     value := level:varint
 *
 * An ordinary put writes it, so every release can apply, snapshot and restore it. Clients cannot access this
 * key space. A missing key means level 0.
 */
import type { Command } from '../../kv/model/command.ts';
import { SPACE_SYSTEM } from '../../kv/model/keyspace.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';

const LEVEL_KEY: Uint8Array = Uint8Array.of(SPACE_SYSTEM, 0x76);

export function levelCommand(level: number): Command & { readonly type: 'write' } {
  const value = new ByteWriter(8).varint(level).finish();
  const noOptions = { ttlMs: 0, lease: 0n, prevKv: false, ignoreValue: false, ignoreLease: false };
  return { type: 'write', id: NO_WRITE_ID, operation: { type: 'put', key: LEVEL_KEY, value, ...noOptions } };
}

/**
 * Reads the feature level at `revision` from the local store.
 * @throws KvError CORRUPT, PROTOCOL
 */
export async function readLevel(engine: Pick<Engine, 'get'>, revision: number): Promise<number> {
  const record = await engine.get(LEVEL_KEY, revision);
  return record === undefined ? 0 : new ByteReader(record.value).varint();
}
