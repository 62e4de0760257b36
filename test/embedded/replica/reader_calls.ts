/** Runs on a reader thread, and makes the call that the test names. */
import type { Reader } from '../../../src/embedded/threads/reader.ts';
import { text } from '../../support/bytes.ts';

const textOf = (value: Uint8Array | undefined): string | undefined => value && text(value);

export default async function call(reader: Reader, [name, key, argument]: [string, string, never]) {
  if (name === 'get') return textOf(reader.get(key));
  if (name === 'scan') return [...reader.scan(key)].map(({ value }) => text(value));
  if (name === 'store.get') return textOf(await reader.store.get(key, argument));
  if (name === 'store.scan') {
    for await (const { value } of reader.store.scan(key, argument)) return text(value);
    return undefined;
  }
  reader.putSync(key, argument);
  return textOf(reader.get(key));
}
