/**
 * The ids that a node draws for leases while authentication is on. The state machine would choose the next id
 * in sequence, which another user could guess. That user could attach a key to the new lease, and its owner
 * could then no longer use it, for lack of permission on that key.
 *
 *     id := 01 random:46 tag:16
 *
 * The leading bits make the id 16 hex digits long, like the generated ones. The store records no owner, so
 * the tag, a checksum of the rest and the user's name, is what shows a lease without keys to be a user's own.
 */
import type { Random } from '../../../foundation/ports.ts';
import { crc32 } from '../../../storage/crc32.ts';

const TAG_BITS = 16n;

export function drawLeaseId(random: Random, user: string): bigint {
  return tagged((Buffer.from(random.bytes(8)).readBigUInt64BE() >> 2n) | (1n << 62n), user);
}

export const isDrawnFor = (id: bigint, user: string): boolean => tagged(id, user) === id;

function tagged(id: bigint, user: string): bigint {
  const rest = id >> TAG_BITS;
  return (rest << TAG_BITS) | BigInt.asUintN(Number(TAG_BITS), BigInt(crc32(Buffer.from(`${rest} ${user}`))));
}
