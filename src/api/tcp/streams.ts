/** Maps the streaming opcodes of the TCP door to the functions that open their streams. */

import type { ByteReader } from '../../wire/bytes/varint.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import { openScan } from './scan_stream.ts';
import { openSnapshot } from './snapshot_stream.ts';
import type { DoorStream, StreamOutput } from './stream_output.ts';
import { openWatch } from './watch_stream.ts';

/** @throws KvError PROTOCOL, INVALID_ARGUMENT */
type StreamOpener = (output: StreamOutput, requestId: number, reader: ByteReader) => DoorStream;

/** Returns undefined for a request with a single response. */
export function streamOpenerFor(opcode: number): StreamOpener | undefined {
  switch (opcode) {
    case OPCODE.SCAN:
      return openScan;
    case OPCODE.WATCH:
      return openWatch;
    case OPCODE.SNAPSHOT:
      return openSnapshot;
    default:
      return undefined;
  }
}
