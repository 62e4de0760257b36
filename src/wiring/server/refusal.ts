/**
 * Builds the response that rejects a client connection before it reaches a door, in the client's own
 * protocol.
 */
import { ByteOutput } from '../../api/http2/byte_output.ts';
import { REASON, writeGoAway, writeSettings } from '../../api/http2/frames.ts';
import type { KvError } from '../../foundation/errors.ts';
import { ByteWriter } from '../../wire/bytes/varint.ts';
import { beginFrame, endFrame, OPCODE } from '../../wire/client/client_frames.ts';
import { encodeError } from '../../wire/error_codec.ts';

/** The number of initial bytes needed to detect a connection's protocol. */
export const HEAD_BYTES = 4;
const HTTP2_PREFIX = 'PRI ';
const HTTP_METHOD_PATTERN = /^[A-Z]{3}/;

/** @param head the first bytes that the client has sent */
export function encodeRejection(head: Uint8Array, error: KvError): Uint8Array {
  const text = Buffer.from(head).toString('latin1');
  if (text.startsWith(HTTP2_PREFIX)) {
    const out = new ByteOutput();
    writeSettings(out, []);
    writeGoAway(out, 0, REASON.INADEQUATE_SECURITY, error.message);
    return out.view();
  }
  if (HTTP_METHOD_PATTERN.test(text)) {
    const body = `${error.message}\n`;
    return Buffer.from(
      `HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-type: text/plain\r\ncontent-length: ${body.length}\r\n\r\n${body}`,
      'latin1',
    );
  }
  const writer = new ByteWriter();
  const start = beginFrame(writer, OPCODE.ERROR, 0);
  encodeError(writer, error);
  endFrame(writer, start);
  return writer.view();
}
