/**
 * Lists the kept releases, and archives the previous one's program in one file, so that tests can run its
 * nodes and clients without a checkout or network access. make_program.ts writes the archive.
 *
 *     program.json.br := brotli of { "texts": { "PATH": "..." }, "binaries": { "PATH": "BASE64" } }
 *
 * `lib/node/main.js` is the `kvorum` command, and `lib/node/index.js` is the library. `collections.js`,
 * `queue.js` and `log.js` lie beside it.
 */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { brotliCompressSync, brotliDecompressSync, constants } from 'node:zlib';
import type * as Kvorum from '../../src/index.ts';
import { temporaryDirectory } from '../support/processes.ts';
import type { Layers } from './layers.ts';

const FILE = 'program.json.br';
export const FIXTURES_DIR = fileURLToPath(new URL('../../../test/releases/kept', import.meta.url));
/** The releases whose data is kept, from the oldest to the newest. */
export const KEPT_RELEASES = readdirSync(FIXTURES_DIR).sort(
  new Intl.Collator('en', { numeric: true }).compare,
);
/** The only release whose program and examples are kept too. */
export const PREVIOUS_RELEASE = KEPT_RELEASES.at(-1)!;
/** The highest feature level of each kept release. */
const LEVELS: Readonly<Record<string, number>> = {
  '0.1.0': 0,
  '0.2.0': 1,
  '0.3.0': 2,
  '0.4.0': 3,
  '0.5.0': 4,
  '0.6.0': 5,
  '0.7.0': 5,
  '0.8.0': 5,
  '0.9.0': 6,
};

export function levelOf(release: string): number {
  const level = LEVELS[release];
  if (level === undefined) throw new Error(`LEVELS has no row for ${release}`);
  return level;
}

export interface ProgramArchive {
  readonly texts: Readonly<Record<string, string>>;
  readonly binaries: Readonly<Record<string, string>>;
}

export interface UnpackedProgram {
  /** Path of the CLI entry point, to run with Node. */
  readonly main: string;
  /** Path of the library entry point. */
  readonly index: string;
}

/** Writes the archive and returns its size in bytes. */
export function writeProgram(directory: string, program: ProgramArchive): number {
  const text = Buffer.from(JSON.stringify(program));
  const packed = brotliCompressSync(text, {
    params: {
      [constants.BROTLI_PARAM_QUALITY]: constants.BROTLI_MAX_QUALITY,
      [constants.BROTLI_PARAM_LGWIN]: constants.BROTLI_MAX_WINDOW_BITS,
      [constants.BROTLI_PARAM_SIZE_HINT]: text.length,
    },
  });
  writeFileSync(join(directory, FILE), packed);
  return packed.length;
}

/** Extracts the program into a temporary directory that is removed after the test. */
export function unpackProgram(release = PREVIOUS_RELEASE): UnpackedProgram {
  const packed = readFileSync(join(FIXTURES_DIR, release, FILE));
  const { texts, binaries } = JSON.parse(brotliDecompressSync(packed).toString()) as ProgramArchive;
  const directory = temporaryDirectory();
  const lay = (path: string, content: string | Buffer): void => {
    mkdirSync(dirname(join(directory, path)), { recursive: true });
    writeFileSync(join(directory, path), content);
  };
  for (const [path, text] of Object.entries(texts)) lay(path, text);
  for (const [path, base64] of Object.entries(binaries)) lay(path, Buffer.from(base64, 'base64'));
  return { main: join(directory, 'lib/node/main.js'), index: join(directory, 'lib/node/index.js') };
}

/** Loads the previous release's library, with its collections, queues and logs. */
export async function previousLibrary(): Promise<typeof Kvorum & Layers> {
  const index = pathToFileURL(unpackProgram().index);
  const modules = ['index', 'collections', 'queue', 'log'].map(
    (name) => import(new URL(`${name}.js`, index).href),
  );
  return Object.assign({}, ...(await Promise.all(modules)));
}
