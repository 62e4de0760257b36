/**
 * The `Idempotency-Key` header. A write retried with the same key returns its original response and is not
 * applied again.
 */

import { KvError } from '../../../foundation/errors.ts';
import type { Limits } from '../../../foundation/settings/config.ts';
import type { WriteId } from '../../../kv/model/command.ts';
import { writeIdOf } from '../../../service/write_key.ts';
import { NO_WRITE_ID } from '../../../wire/commands/write_id.ts';
import type { HttpRequest } from '../../http/exchange.ts';

export const IDEMPOTENCY_HEADER = 'idempotency-key';
const READ_METHODS: ReadonlySet<string> = new Set(['GET', 'HEAD']);

/** @throws KvError INVALID_ARGUMENT if the key is malformed or the route does not support one */
export function writeIdFromHeader(request: HttpRequest, isKeyed: boolean, limits: Limits): WriteId {
  const key = request.header(IDEMPOTENCY_HEADER);
  if (key === undefined || READ_METHODS.has(request.method)) return NO_WRITE_ID;
  if (isKeyed) return writeIdOf(key, limits.maxSessionResults);
  throw new KvError('INVALID_ARGUMENT', `${request.method} ${request.path} takes no Idempotency-Key`);
}
