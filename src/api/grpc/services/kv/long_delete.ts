/**
 * Deletes a range that is too large for one command, with a sequence of commands in key order.
 *
 * Invariants:
 * - Only keys within the range are deleted.
 * - A failure after a partial delete sets `maybeApplied`.
 * - A key written concurrently into the part already deleted survives.
 */
import { KvError } from '../../../../foundation/errors.ts';
import type { Ports } from '../../../../foundation/ports.ts';
import type { DeleteResult } from '../../../../kv/model/command.ts';
import { INTERNAL_IDENTITY } from '../../../../service/identity.ts';
import type { CallOptions, Service } from '../../../../service/service.ts';
import { RangeRequest } from '../../messages/kv.ts';
import { selectionOf } from './kv_operations.ts';

const KEYS_ONLY = selectionOf(RangeRequest.create({ keys_only: true }));
/** Initial number of keys per command. It is halved while the leader rejects the command as too large. */
const MAX_KEYS_PER_COMMAND = 50_000;

export interface KeyRange {
  readonly key: Uint8Array;
  readonly end: Uint8Array;
}

export interface LongDeleteOptions {
  readonly service: Service;
  readonly ports: Ports;
  readonly call: CallOptions;
  /**
   * Deletes a range with a single command.
   * @throws KvError REQUEST_TOO_LARGE if the range has too many keys
   */
  readonly remove: (range: KeyRange) => Promise<DeleteResult>;
}

/** Resolves to the number of deleted keys and the revision of the last command. */
export async function deleteLongRange(
  range: KeyRange,
  options: LongDeleteOptions,
): Promise<{ readonly deleted: number; readonly revision: number }> {
  let maxKeys = MAX_KEYS_PER_COMMAND;
  let deleted = 0;
  for (let remaining: KeyRange | undefined = range; ; ) {
    try {
      const [first, rest]: readonly [KeyRange, KeyRange | undefined] = await splitRange(
        remaining,
        maxKeys,
        options,
      );
      const result = await options.remove(first);
      deleted += result.deleted;
      if (rest === undefined) return { deleted, revision: result.revision };
      remaining = rest;
    } catch (error) {
      if (error instanceof KvError && error.code === 'REQUEST_TOO_LARGE' && maxKeys > 1)
        maxKeys = Math.ceil(maxKeys / 2);
      else throw deleted === 0 ? error : partialDeleteError(error, deleted);
    }
  }
}

/** Splits a range into a first part of about `maxKeys` keys and the remainder, if any. */
async function splitRange(
  range: KeyRange,
  maxKeys: number,
  { service, ports, call }: LongDeleteOptions,
): Promise<readonly [KeyRange, KeyRange | undefined]> {
  let remaining = range;
  for (let keys = 0; ; ) {
    const page = await service.rangePage(
      {
        ...KEYS_ONLY,
        ...remaining,
        level: 'linearizable',
        minRevision: 0,
        revision: 0,
        limit: maxKeys - keys,
      },
      // Read with the internal identity, because the caller may lack read permission. It never sees these
      // keys.
      { ...call, identity: INTERNAL_IDENTITY },
    );
    if (page.rest === undefined) return [range, undefined];
    keys += page.seen;
    remaining = page.rest;
    if (keys >= maxKeys) return [{ key: range.key, end: remaining.key }, remaining];
    await new Promise<void>((resolve) => ports.timers.afterIo(resolve));
  }
}

function partialDeleteError(error: unknown, deleted: number): unknown {
  if (!(error instanceof KvError)) return error;
  return new KvError(error.code, `${deleted} keys were deleted, then: ${error.message}`, {
    maybeApplied: true,
    details: error.details,
    cause: error,
  });
}
