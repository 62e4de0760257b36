/**
 * Tells a client why its connection is refused, in the protocol that it speaks, and closes the connection.
 */
import type { KvError } from '../../foundation/errors.ts';
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import { peek } from '../../foundation/streams/net_streams.ts';
import { ByteWriter } from '../../wire/bytes/varint.ts';
import { beginFrame, endFrame, OPCODE } from '../../wire/client/client_frames.ts';
import { encodeError } from '../../wire/error_codec.ts';

/** This many of a connection's first bytes identify its protocol (port_multiplexer.ts). */
export const HEAD_BYTES = 4;
/** How long a client has to read its refusal. */
export const REFUSED_TIMEOUT_MS = 1_000;

/** Returns the bytes of a refusal. `head` is what the client has sent first. */
export type RefusalEncoder = (error: KvError, head: Uint8Array) => Uint8Array;

export function refusalFrame(error: KvError): Uint8Array {
  const writer = new ByteWriter();
  const start = beginFrame(writer, OPCODE.ERROR, 0);
  encodeError(writer, error);
  endFrame(writer, start);
  return writer.view();
}

/**
 * Sends the error and ends the stream. The caller must destroy it if the client does not close its side.
 * @param encode Gets the client's first bytes. Without it, the refusal is sent at once, in Kvorum's protocol.
 */
export function sendRefusal(stream: ByteStream, error: KvError, encode?: RefusalEncoder): void {
  const send = (bytes: Uint8Array): void => {
    // Drain the input: closing with unread bytes resets the connection and discards the response.
    stream.resume();
    stream.write(bytes);
    stream.end();
  };
  if (encode === undefined) send(refusalFrame(error));
  else peek(stream, HEAD_BYTES, (head) => send(encode(error, head)));
}
