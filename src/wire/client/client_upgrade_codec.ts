/**
 * Wire encoding of the cluster's rolling upgrade status (docs/formats/tcp_protocol.md).
 *
 *     UPGRADE := timeoutMs:varint finish:bool
 *     RESULT  := level:varint knownLevel:varint count*member count*heldBack:string waitingFor:string
 *     member  := id:varint peerAddress:string release:string level:varint problem:string
 *
 * Decoders throw KvError PROTOCOL on malformed input.
 */

import type { ByteReader, ByteWriter } from '../bytes/varint.ts';
import type { MemberUpgrade, UpgradeStatus } from '../messages/maintenance_messages.ts';

const MIN_MEMBER_BYTES = 5;

export function writeUpgradeStatus(writer: ByteWriter, status: UpgradeStatus): void {
  writer.varint(status.level).varint(status.knownLevel).varint(status.members.length);
  for (const { id, peerAddress, release, level, problem } of status.members)
    writer.varint(id).string(peerAddress).string(release).varint(level).string(problem);
  writer.varint(status.heldBack.length);
  for (const what of status.heldBack) writer.string(what);
  writer.string(status.waitingFor);
}

export function readUpgradeStatus(reader: ByteReader): UpgradeStatus {
  const level = reader.varint();
  const knownLevel = reader.varint();
  const members: MemberUpgrade[] = [];
  for (let left = reader.count(MIN_MEMBER_BYTES); left > 0; left--) {
    const [id, peerAddress, release] = [reader.varint(), reader.string(), reader.string()];
    members.push({ id, peerAddress, release, level: reader.varint(), problem: reader.string() });
  }
  const heldBack: string[] = [];
  for (let left = reader.count(1); left > 0; left--) heldBack.push(reader.string());
  return { level, knownLevel, members, heldBack, waitingFor: reader.string() };
}
