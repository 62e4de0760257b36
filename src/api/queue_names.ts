/** Converts between the name of a queue and the stored prefix of its keys. */
import { decodeTuple, encodeTuple } from '../client/requests/tuples.ts';
import { storedKey, userKey } from '../kv/model/keyspace.ts';

/** The characters that are shown of a payload. */
export const MAX_PAYLOAD_LENGTH = 2_000;

export const prefixOfQueue = (name: string): Uint8Array => storedKey(encodeTuple(['queue', name]));

/** Returns undefined for a queue below the prefix of a view, which no route or command can name. */
export function queueOfPrefix(prefix: Uint8Array): string | undefined {
  const [first, name, ...rest] = decodeTuple(userKey(prefix)) ?? [];
  return first === 'queue' && typeof name === 'string' && rest.length === 0 ? name : undefined;
}
