/**
 * Tests that buffer reuse never overwrites bytes that a socket still holds, and that the fast paths match the
 * general ones.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { SocketWriter } from '../../src/wire/bytes/socket_writer.ts';
import { ByteReader, ByteWriter } from '../../src/wire/bytes/varint.ts';
import { test } from '../support/suite.ts';

class HoldingSocket {
  readonly held: Uint8Array[] = [];
  readonly delivered: Buffer[] = [];
  readonly buffers = new Set<ArrayBufferLike>();
  get writableLength() {
    return this.held.reduce((sum, bytes) => sum + bytes.length, 0);
  }
  write(bytes: Uint8Array) {
    this.held.push(bytes);
    this.buffers.add(bytes.buffer);
  }
  deliver(count = this.held.length) {
    for (const bytes of this.held.splice(0, count)) this.delivered.push(Buffer.from(bytes));
  }
}

test('delivers bytes unchanged however late the socket consumes them', async () => {
  const steps = fc.array(fc.tuple(fc.integer({ min: 1, max: 40_000 }), fc.nat(2)));
  await fc.assert(
    fc.property(steps, (plan) => {
      const [writer, socket] = [new SocketWriter(), new HoldingSocket()];
      const written = plan.map(([size, taken], i) => {
        const bytes = Buffer.alloc(size, i);
        writer.raw(bytes);
        socket.deliver(taken);
        writer.sendTo(socket);
        return bytes;
      });
      socket.deliver();
      return Buffer.concat(socket.delivered).equals(Buffer.concat(written));
    }),
  );
});

test('uses only two buffers when the socket releases each before the next write', () => {
  const [writer, socket] = [new SocketWriter(), new HoldingSocket()];
  for (let i = 0; i < 20; i++) {
    writer.raw(new Uint8Array(10_000)).sendTo(socket);
    socket.deliver();
  }
  assert.is(socket.buffers.size, 2);
});

test('encodes bytes from shared memory of any alignment and length like ordinary bytes', () => {
  const shared = new Uint8Array(new SharedArrayBuffer(2_000));
  shared.set(shared.map((_, i) => i % 251));
  for (const length of [0, 255, 256, 1_025]) {
    for (let at = 0; at < 8; at++) {
      const bytes = shared.subarray(at, at + length);
      assert.equal(
        new ByteWriter().sharedByteString(bytes).copy(),
        new ByteWriter().byteString(bytes).copy(),
      );
    }
  }
});

test('decodes the right string whichever cached string is offered for reuse', () => {
  const texts = ['', 'ann', 'anne', 'bob', 'é', 'Ã©', 'x'.repeat(128)];
  for (const text of texts) {
    for (const guess of texts) {
      const reader = new ByteReader(new ByteWriter().string(text).finish());
      assert.equal([reader.repeatedString(guess), reader.remaining], [text, 0]);
    }
  }
});

test.run();
