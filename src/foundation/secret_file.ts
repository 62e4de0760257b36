/** Reads a password or token from a file, stripping any byte order mark and one trailing newline. */
import { readFileSync, statSync } from 'node:fs';
import { KvError } from './errors.ts';
import { decodeTextFile } from './text_file.ts';

/** A pipe can be read only once per process, but callers read their file again for each login. */
const readOnce = new Map<string, string>();

/** @throws KvError CONFIG_INVALID, which names the file but never quotes its content */
export function readSecretFile(path: string): string {
  let text: string;
  try {
    text = readOnce.get(path) ?? decodeTextFile(readFileSync(path));
    if (/^\/dev\/(stdin$|fd\/)/.test(path) || statSync(path).isFIFO()) readOnce.set(path, text);
  } catch (cause) {
    throw new KvError('CONFIG_INVALID', `${path} can't be read`, { cause, details: { file: path } });
  }
  const secret = text.replace(/\n$/, '');
  if (secret === '') throw new KvError('CONFIG_INVALID', `${path} is empty`, { details: { file: path } });
  return secret;
}
