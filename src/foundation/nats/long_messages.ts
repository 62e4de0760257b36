/**
 * Makes the client library allocate a long message once. By itself it grows a zeroed buffer with each read of
 * the socket, to three times the message in all, which costs a node a tenth of a large put.
 *
 * The library exports its parser for the authors of transports, so package.json allows only patch releases.
 */
import type { NatsConnection, NatsConnectionImpl } from '@nats-io/transport-node';
import type { Library } from './nats_connection.ts';

/** Lasts until the library reconnects, which gives the connection a new parser. */
export function allocateLongMessagesOnce({ Parser, DenoBuffer }: Library, connection: NatsConnection): void {
  const { parser } = (connection as NatsConnectionImpl).protocol;
  parser.parse = (frame: Uint8Array): void => {
    Parser.prototype.parse.call(parser, frame);
    const begun = parser.msgBuf;
    if (begun === undefined || begun.capacity >= parser.ma.size) return;
    parser.msgBuf = new DenoBuffer(Buffer.allocUnsafeSlow(parser.ma.size).buffer);
    parser.msgBuf.reset();
    parser.msgBuf.write(begun.bytes({ copy: false }));
  };
}
