/**
 * Stores a data directory as one fixture file of gzipped JSON. The fixture holds every file in base64, and
 * the content that a program must read from them.
 *
 *     { "content": {...}, "files": { "PATH": "BASE64" } }
 */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { gunzipSync, gzipSync } from 'node:zlib';

export interface ReleaseFixture {
  readonly content: Record<string, unknown>;
  readonly files: Readonly<Record<string, string>>;
}

/** Fixtures omit these files because every start recreates them. */
const EXCLUDED_FILES = /(^|\/)(LOCK|reserve|OPTIONS-\d+)$/;

export function filesOf(directory: string): Record<string, string> {
  const files: Record<string, string> = {};
  for (const entry of readdirSync(directory, { withFileTypes: true, recursive: true })) {
    const path = join(entry.parentPath, entry.name);
    const name = relative(directory, path);
    if (entry.isFile() && !EXCLUDED_FILES.test(name)) files[name] = readFileSync(path).toString('base64');
  }
  return files;
}

export function writeFixture(file: string, kept: ReleaseFixture): number {
  const packed = gzipSync(JSON.stringify(kept), { level: 9 });
  writeFileSync(file, packed);
  return packed.length;
}

export function readFixture(file: string): ReleaseFixture {
  return JSON.parse(gunzipSync(readFileSync(file)).toString()) as ReleaseFixture;
}

export function extractFiles(files: ReleaseFixture['files'], directory: string): void {
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true });
    writeFileSync(join(directory, name), Buffer.from(content, 'base64'));
  }
}
