/**
 * Fuzzes both frame readers with mutated streams split into arbitrary chunks. They must return the same
 * frames and error as a reference parser. They may buffer only the bytes received (client protocol) or one
 * maximum-size frame (peer protocol).
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { KvError } from '../../../../src/foundation/errors.ts';
import { FrameDecoder } from '../../../../src/wire/bytes/frame.ts';
import { ByteReader } from '../../../../src/wire/bytes/varint.ts';
import { FRAME_HEADER_BYTES, FrameReader } from '../../../../src/wire/client/client_frames.ts';
import { frame } from '../../../api/raw_client.ts';
import { test } from '../../../support/suite.ts';
import { framed } from '../../../transports/tcp_lab.ts';
import { edgeParameters, edgeRuns, guarded, report } from './edge_guard.ts';
import { mutate, noise, steps } from './mutations.ts';

const RUNS = edgeRuns(600);
const LIMIT = 5_000;

const payloads = fc.array(fc.uint8Array({ maxLength: 300 }), { minLength: 1, maxLength: 12 });
const chunkSizes = fc.array(fc.oneof(fc.constant(1), fc.integer({ min: 1, max: 40 }), fc.nat(2_000)), {
  minLength: 1,
  maxLength: 20,
});
const CODES = ['PROTOCOL', 'FRAME_TOO_LARGE'] as const;

function chunksOf(stream: Uint8Array, sizes: readonly number[]): Uint8Array[] {
  const chunks: Uint8Array[] = [];
  for (let at = 0, i = 0; at < stream.length; i++) {
    const end = Math.min(stream.length, at + Math.max(1, sizes[i % sizes.length]!));
    chunks.push(stream.slice(at, end));
    at = end;
  }
  return chunks;
}

interface ParseResult {
  readonly frames: string[];
  readonly error: string | undefined;
}

/**
 * Reference parser that reads a whole stream at once.
 * @param headerBytes size of the frame header after the length prefix; the length includes it
 */
function referenceParse(stream: Uint8Array, headerBytes: number): ParseResult {
  const view = new DataView(stream.buffer, stream.byteOffset, stream.byteLength);
  const frames: string[] = [];
  for (let at = 0; at + 4 <= stream.length;) {
    const length = view.getUint32(at, true);
    if (length > LIMIT) return { frames, error: 'FRAME_TOO_LARGE' };
    if (length < headerBytes) return { frames, error: 'PROTOCOL' };
    if (at + 4 + length > stream.length) break;
    frames.push(Buffer.from(stream.subarray(at + 4, at + 4 + length)).toString('hex'));
    at += 4 + length;
  }
  return { frames, error: undefined };
}

function parseWithReader(stream: Uint8Array, chunks: readonly Uint8Array[]): ParseResult {
  const frames: string[] = [];
  const outcome = guarded('client frames', stream, CODES, () => {
    const reader = new FrameReader(LIMIT);
    const payload = new ByteReader(new Uint8Array(0));
    for (const chunk of chunks) {
      reader.push(chunk);
      while (reader.next()) {
        const { bytes, offset, end } = reader.payload(payload);
        frames.push(
          Buffer.from(bytes.buffer, bytes.byteOffset + offset - 5, end - offset + 5).toString('hex'),
        );
      }
      if (reader.unreadBytes > LIMIT + 4) throw new Error(`${reader.unreadBytes} bytes are kept`);
    }
  });
  return { frames, error: outcome.ok ? undefined : outcome.error.code };
}

function parseWithDecoder(stream: Uint8Array, chunks: readonly Uint8Array[]): ParseResult {
  const frames: string[] = [];
  const outcome = guarded('peer frames', stream, CODES, () => {
    const decoder = new FrameDecoder(LIMIT);
    for (const chunk of chunks)
      decoder.push(chunk, (payload) => frames.push(Buffer.from(payload).toString('hex')));
  });
  return { frames, error: outcome.ok ? undefined : outcome.error.code };
}

test('the client frame parser handles corrupted streams in any chunking', async () => {
  await fc.assert(
    fc.property(payloads, steps, noise, chunkSizes, (list, how, other, sizes) => {
      const valid = Buffer.concat(list.map((one, i) => frame(i, i, (writer) => void writer.raw(one))));
      const stream = mutate(valid, other, how);
      const said = parseWithReader(stream, chunksOf(stream, sizes));
      assert.equal(said, referenceParse(stream, FRAME_HEADER_BYTES - 4));
    }),
    edgeParameters(RUNS),
  );
});

test('the peer frame parser handles corrupted streams in any chunking', async () => {
  await fc.assert(
    fc.property(payloads, steps, noise, chunkSizes, (list, how, other, sizes) => {
      const stream = mutate(Buffer.concat(list.map(framed)), other, how);
      const said = parseWithDecoder(stream, chunksOf(stream, sizes));
      assert.equal(said, referenceParse(stream, 0));
    }),
    edgeParameters(RUNS),
  );
});

test('frame parsers handle random bytes in any chunking', async () => {
  await fc.assert(
    fc.property(noise, chunkSizes, (stream, sizes) => {
      assert.equal(
        parseWithReader(stream, chunksOf(stream, sizes)),
        referenceParse(stream, FRAME_HEADER_BYTES - 4),
      );
      assert.equal(parseWithDecoder(stream, chunksOf(stream, sizes)), referenceParse(stream, 0));
    }),
    edgeParameters(Math.ceil(RUNS / 2)),
  );
});

test('allocates memory only for received bytes when a maximum-length frame arrives slowly', () => {
  const large = 1 << 27;
  const reader = new FrameReader(large);
  const header = new Uint8Array(9);
  new DataView(header.buffer).setUint32(0, large, true);
  const outcome = guarded('claimed frame', header, CODES, () => {
    for (const byte of header) reader.push(Uint8Array.of(byte));
    assert.not(reader.next());
  });
  assert.ok(outcome.ok);
  assert.throws(
    () => {
      new DataView(header.buffer).setUint32(0, 0xffff_ffff, true);
      const strict = new FrameReader(large);
      strict.push(header);
      strict.next();
    },
    (error: unknown) => error instanceof KvError && error.code === 'FRAME_TOO_LARGE',
  );
});

test.after(report);
test.run();
