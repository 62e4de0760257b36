/** Reads a password or token from a file, stripping any byte order mark and one trailing newline. */
import { readFileSync } from 'node:fs';
import { KvError } from '../errors.ts';
import { decodeTextFile } from './text_file.ts';

/** @throws KvError CONFIG_INVALID, which names the file but never quotes its content */
export function readSecretFile(path: string): string {
  let text: string;
  try {
    text = decodeTextFile(readFileSync(path));
  } catch (cause) {
    throw new KvError('CONFIG_INVALID', `${path} can't be read`, { cause, details: { file: path } });
  }
  const secret = text.replace(/\n$/, '');
  if (secret === '') throw new KvError('CONFIG_INVALID', `${path} is empty`, { details: { file: path } });
  return secret;
}
