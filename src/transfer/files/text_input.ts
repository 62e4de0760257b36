/**
 * Turns the bytes of a file into pieces of text. Gzip and a byte order mark are recognised.
 *
 * Invariant: no byte is replaced or guessed at.
 */
import { pipeline } from 'node:stream';
import { createGunzip } from 'node:zlib';
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js';
import { NOT_UTF8 } from '../../foundation/encoding/text_file.ts';
import { invalidArgument, messageOf } from '../../foundation/errors.ts';

export const CHUNK_BYTES = 256 * 1024;

const PEEKED_BYTES = 32;
const starting = (...texts: string[]): RegExp =>
  new RegExp(`^(${texts.map((text) => Buffer.from(text).toString('hex')).join('|')})`);

/** The first bytes, in hex, of files that people mistake for text. */
const OTHER_FILES: readonly (readonly [RegExp, string])[] = [
  [/^(504b0304|d0cf11e0)/, 'a workbook or a zip archive: save the sheet as CSV, or unpack the archive'],
  [/^(fffe0000|0000feff)/, 'UTF-32: save it as UTF-8'],
  [/^(00000000|4b56534e)/, 'binary: for a snapshot of etcd or Kvorum, use kvorum restore'],
  [/^(28b52ffd|fd377a58)/, 'compressed, but not by gzip: unpack it'],
  [
    starting('REDIS00', 'VALKEY0', '*2\r\n$6\r\nSELECT'),
    "Redis's own: start redis-server on a copy of it, and import with --from redis://HOST:PORT",
  ],
  [starting('SQLite format 3\0'), 'a database of SQLite: save a table with sqlite3 -csv -header'],
  [
    starting('PGDMP', '--\n-- PostgreSQL database', '--\r\n-- PostgreSQL database'),
    "a dump of PostgreSQL: save a table with psql's \\copy TABLE to FILE csv header",
  ],
  [starting('PAR1\x15'), 'Parquet: convert it to CSV or JSON lines'],
];

type Chunks = AsyncIterable<Uint8Array>;

/** Returns the first bytes in hex, and all the chunks. */
async function peek(chunks: Chunks): Promise<[string, Chunks]> {
  const iterator = chunks[Symbol.asyncIterator]();
  let head = Buffer.alloc(0);
  while (head.length < PEEKED_BYTES) {
    const next = await iterator.next();
    if (next.done) break;
    head = Buffer.concat([head, next.value]);
  }
  async function* all(): Chunks {
    try {
      yield head;
      yield* { [Symbol.asyncIterator]: () => iterator };
    } finally {
      await iterator.return?.();
    }
  }
  return [head.toString('hex', 0, PEEKED_BYTES), all()];
}

async function* gunzipped(chunks: Chunks): Chunks {
  try {
    // A failure also destroys the last stream, whose iteration throws it.
    yield* pipeline(chunks, createGunzip({ chunkSize: CHUNK_BYTES }), () => undefined);
  } catch (error) {
    if (!String((error as NodeJS.ErrnoException).code).startsWith('Z_')) throw error;
    throw invalidArgument(`the gzip data is cut short or damaged (${messageOf(error)})`);
  }
}

/**
 * Yields the text without its byte order mark.
 * @param encoding A name that `TextDecoder` knows. A byte order mark overrules it.
 * @throws KvError INVALID_ARGUMENT; errors of `input`
 */
export async function* textOf(input: Chunks, encoding?: string): AsyncIterable<string> {
  let [magic, chunks] = await peek(input);
  if (magic.startsWith('1f8b')) [magic, chunks] = await peek(gunzipped(chunks));
  const other = OTHER_FILES.find(([pattern]) => pattern.test(magic));
  if (other !== undefined) throw invalidArgument(`the file is ${other[1]}`);
  const name = getBOMEncoding(Buffer.from(magic, 'hex')) ?? encoding;
  if (name === undefined && /^(..)?00/.test(magic))
    throw invalidArgument(
      `the file ${NOT_UTF8}, or add --encoding utf-16${magic.startsWith('00') ? 'be' : 'le'}`,
    );
  const decoder = new TextDecoder(name, { fatal: true });
  const decode = (chunk?: Uint8Array): string => {
    try {
      return decoder.decode(chunk, { stream: chunk !== undefined });
    } catch {
      throw invalidArgument(
        `the text is not ${decoder.encoding.toUpperCase()}: save the file as UTF-8, or name its encoding, such as --encoding windows-1252`,
      );
    }
  };
  for await (const chunk of chunks) yield decode(chunk);
  yield decode();
}

export function lineEndsIn(text: string): number {
  let count = 0;
  for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) count++;
  return count;
}
