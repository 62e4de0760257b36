/** Wraps a transport so that its streams misbehave. */
import { Duplex } from 'node:stream';
import type { PeerTransport } from '../../src/transports.ts';

/** Takes the place of a stream's write. The write completes unless this returns 'stall'. */
export type Write = (chunk: Buffer, send: (chunk: Buffer) => void) => unknown;

/** @param writeOfStream is called for each stream */
export function withWrites(transport: PeerTransport, writeOfStream: () => Write): PeerTransport {
  const wrap = (inner: Duplex): Duplex => {
    const write = writeOfStream();
    const outer = new Duplex({
      read() {},
      write(chunk, _encoding, done) {
        if (write(chunk, (bytes) => inner.write(bytes)) !== 'stall') done();
      },
      final: (done) => void inner.end(done),
      destroy(error, done) {
        inner.destroy();
        done(error);
      },
    });
    inner.on('data', (chunk) => outer.push(chunk));
    inner.on('end', () => outer.push(null));
    inner.on('error', (error) => outer.destroy(error));
    return outer;
  };
  return {
    address: transport.address,
    listen: (accept) => transport.listen((stream) => accept(wrap(stream))),
    dial: async (address, signal) => wrap(await transport.dial(address, signal)),
  };
}
