/**
 * Stores a data directory as one fixture file of gzipped JSON. The fixture holds every file in base64, and
 * the content that a program must read from them.
 *
 *     { "content": {...}, "files": { "PATH": "BASE64" } }
 */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';

export interface Kept {
  readonly content: Record<string, unknown>;
  readonly files: Readonly<Record<string, string>>;
}

/** Fixtures omit these files because every start recreates them. */
const LEFT_OUT = /(^|\/)(LOCK|reserve)$/;

export function filesOf(directory: string): Record<string, string> {
  const files: Record<string, string> = {};
  for (const entry of readdirSync(directory, { withFileTypes: true, recursive: true })) {
    const path = join(entry.parentPath, entry.name);
    const name = relative(directory, path);
    if (entry.isFile() && !LEFT_OUT.test(name)) files[name] = readFileSync(path).toString('base64');
  }
  return files;
}

export function writeKept(file: string, kept: Kept): number {
  const packed = gzipSync(JSON.stringify(kept), { level: 9 });
  writeFileSync(file, packed);
  return packed.length;
}

export function readKept(file: string): Kept {
  return JSON.parse(gunzipSync(readFileSync(file)).toString()) as Kept;
}

export function layOut(files: Kept['files'], directory: string): void {
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true });
    writeFileSync(join(directory, name), Buffer.from(content, 'base64'));
  }
}
