/** Validates the JSON bodies of calls between nodes. */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import { decodeJson } from '../../wire/peer_codec.ts';

/** @throws KvError PROTOCOL */
export function parsePeerJson<T>(schema: z.ZodType<T>, body: Uint8Array): T {
  const result = schema.safeParse(decodeJson(body));
  if (result.success) return result.data;
  throw new KvError('PROTOCOL', `a node sent an unexpected message: ${z.prettifyError(result.error)}`);
}
