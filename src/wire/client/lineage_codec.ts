/**
 * Wire encoding of a lineage (docs/reference/binary_protocol.md).
 *
 *     lineage := hasParent:bool [parent] count:varint span*
 *     parent  := clusterId:u64 index:varint term:varint mark:byteString revision:varint
 *     span    := term:varint mark:byteString first:varint more:varint
 *
 * A parent's `clusterId` is 0 if it is unknown. A span ends at `first` + `more`.
 */
import { type ByteReader, type ByteWriter, malformed } from '../bytes/varint.ts';
import {
  areValidTerms,
  type Lineage,
  type LineageParent,
  MARK_BYTES,
  type TermSpan,
} from '../messages/lineage.ts';

const MIN_SPAN_BYTES = 4;

export function writeLineage(writer: ByteWriter, { parent, terms }: Lineage): void {
  writer.bool(parent !== undefined);
  if (parent !== undefined) {
    writer.bigU64(BigInt(parent.clusterId)).varint(parent.index).varint(parent.term);
    writer.byteString(Buffer.from(parent.mark, 'hex')).varint(parent.revision);
  }
  writer.varint(terms.length);
  for (const { term, mark, first, last } of terms) {
    writer.varint(term).byteString(Buffer.from(mark, 'hex'));
    writer.varint(first).varint(last - first);
  }
}

/** @throws KvError PROTOCOL */
export function readLineage(reader: ByteReader): Lineage {
  const parent = reader.bool() ? readParent(reader) : undefined;
  const terms: TermSpan[] = [];
  for (let left = reader.count(MIN_SPAN_BYTES); left > 0; left--) {
    const [term, mark, first] = [reader.varint(), readMark(reader), reader.varint()];
    terms.push({ term, mark, first, last: first + reader.varint() });
  }
  if (!areValidTerms(terms)) throw malformed('term history has too many terms or is out of order');
  return { ...(parent !== undefined && { parent }), terms };
}

function readParent(reader: ByteReader): LineageParent {
  const clusterId = reader.bigU64();
  return {
    clusterId: clusterId === 0n ? '' : String(clusterId),
    index: reader.varint(),
    term: reader.varint(),
    mark: readMark(reader),
    revision: reader.varint(),
  };
}

function readMark(reader: ByteReader): string {
  const bytes = reader.byteString();
  if (bytes.length !== 0 && bytes.length !== MARK_BYTES)
    throw malformed(`invalid term mark length: ${bytes.length} bytes, expected ${MARK_BYTES}`);
  return Buffer.from(bytes).toString('hex');
}
