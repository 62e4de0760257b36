/**
 * Binary encoding of a write ID, which prevents a retried write from being applied twice.
 *
 *     id := 0 | session:varint [0 fingerprint:varint] sequence:varint outstanding:varint
 *     outstanding = sequence - acknowledgedBelow
 */
import type { WriteId } from '../../kv/model/command.ts';
import { type ByteReader, type ByteWriter, malformed } from '../bytes/varint.ts';

/** The ID of writes that need no deduplication. */
export const NO_WRITE_ID: WriteId = Object.freeze({ session: 0, sequence: 0, acknowledgedBelow: 0 });

export const MAX_WRITE_ID_BYTES = 33;

/** @throws RangeError if `sequence` is below 1 or below `acknowledgedBelow`. */
export function writeWriteId(writer: ByteWriter, id: WriteId): void {
  writer.varint(id.session);
  if (id.session === 0) return;
  if (id.sequence < 1 || id.acknowledgedBelow > id.sequence) {
    throw new RangeError(`sequence ${id.sequence} with acknowledgedBelow ${id.acknowledgedBelow}`);
  }
  if (id.fingerprint !== undefined) writer.varint(0).varint(id.fingerprint);
  writer.varint(id.sequence).varint(id.sequence - id.acknowledgedBelow);
}

/** @throws KvError PROTOCOL */
export function readWriteId(reader: ByteReader): WriteId {
  const session = reader.varint();
  if (session === 0) return NO_WRITE_ID;
  let sequence = reader.varint();
  let fingerprint: number | undefined;
  if (sequence === 0) {
    fingerprint = reader.varint();
    sequence = reader.varint();
    if (fingerprint === 0 || sequence === 0) throw malformed('fingerprint or sequence 0');
  }
  const acknowledgedBelow = sequence - reader.varintUpTo(sequence, 'the number of unacknowledged writes');
  if (fingerprint === undefined) return { session, sequence, acknowledgedBelow };
  return { session, sequence, acknowledgedBelow, fingerprint };
}
