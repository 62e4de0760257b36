/**
 * Identifies the dialer of a connection from its hello frame.
 *
 * All peers dial a node's single advertised address, so only the hello tells the proxy whose traffic it
 * forwards. Clients also send their name in the hello.
 */

import { FrameDecoder } from '../../../src/wire/bytes/frame.ts';
import { ByteReader } from '../../../src/wire/bytes/varint.ts';
import { readHello } from '../../../src/wire/client/client_codec.ts';
import { FrameReader, MAX_HELLO_BYTES } from '../../../src/wire/client/client_frames.ts';
import { decodeHello } from '../../../transports/peer_handshake.ts';

/**
 * Parses the bytes received so far. Returns the dialer's name, or undefined if the first frame is incomplete.
 * Throws if the frame is not a hello.
 */
export type NameReader = (bytes: Uint8Array) => string | undefined;

/** Returns the name of a node as a link endpoint. */
export function nodeEndpointName(id: number): string {
  return `node-${id}`;
}

export const peerName: NameReader = (bytes) => {
  let name: string | undefined;
  const decoder = new FrameDecoder(MAX_HELLO_BYTES);
  decoder.push(bytes, (payload) => {
    name = nodeEndpointName(decodeHello(payload).from);
    decoder.stop();
  });
  return name;
};

export const clientName: NameReader = (bytes) => {
  const frames = new FrameReader(MAX_HELLO_BYTES);
  frames.push(bytes);
  return frames.next() ? readHello(frames.payload(new ByteReader(new Uint8Array(0)))).name : undefined;
};
