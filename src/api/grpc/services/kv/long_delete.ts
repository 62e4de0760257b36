/**
 * Deletes of ranges that hold more keys than one command may remove: one command after another, from the first key on.
 *
 * Invariants: nothing is deleted that did not lie in the range; once some of it is gone, a failure says that the delete may have taken effect; a key that is put behind the commands stays.
 */
import { KvError } from '../../../../errors.ts';
import type { DeleteResult } from '../../../../kv/model/command.ts';
import type { Ports } from '../../../../ports.ts';
import { THE_CLUSTER } from '../../../../security/identity.ts';
import type { CallOptions, Service } from '../../../../service/service.ts';
import { RangeRequest } from '../../messages/kv.ts';
import { selectionOf } from './kv_operations.ts';

const KEYS = selectionOf(RangeRequest.create({ keys_only: true }));
/** Keys that one command removes; halved as long as that is too many for the leader. */
const MOST_KEYS = 50_000;

export interface KeyRange {
  readonly key: Uint8Array;
  readonly end: Uint8Array;
}

export interface LongDeleteOptions {
  readonly service: Service;
  readonly ports: Ports;
  readonly call: CallOptions;
  /** Deletes a range by one command. @throws KvError REQUEST_TOO_LARGE: it holds too many keys */
  readonly remove: (range: KeyRange) => Promise<DeleteResult>;
}

/** Gives how many keys were deleted, and the revision of the last command. */
export async function deleteLongRange(
  range: KeyRange,
  options: LongDeleteOptions,
): Promise<{ readonly deleted: number; readonly revision: number }> {
  let mostKeys = MOST_KEYS;
  let deleted = 0;
  for (let left: KeyRange | undefined = range; ; ) {
    try {
      const [first, rest]: readonly [KeyRange, KeyRange | undefined] = await split(left, mostKeys, options);
      const result = await options.remove(first);
      deleted += result.deleted;
      if (rest === undefined) return { deleted, revision: result.revision };
      left = rest;
    } catch (error) {
      if (error instanceof KvError && error.code === 'REQUEST_TOO_LARGE' && mostKeys > 1)
        mostKeys = Math.ceil(mostKeys / 2);
      else throw deleted === 0 ? error : partly(error, deleted);
    }
  }
}

/** The part of a range that holds about so many keys, and what is left of it. */
async function split(
  range: KeyRange,
  mostKeys: number,
  { service, ports, call }: LongDeleteOptions,
): Promise<readonly [KeyRange, KeyRange | undefined]> {
  let left = range;
  for (let keys = 0; ; ) {
    const page = await service.rangePage(
      { ...KEYS, ...left, level: 'linearizable', minRevision: 0, revision: 0, limit: mostKeys - keys },
      // Whoever may delete a range need not have the right to read it, and is not told what lies there.
      { ...call, identity: THE_CLUSTER },
    );
    if (page.rest === undefined) return [range, undefined];
    keys += page.seen;
    left = page.rest;
    if (keys >= mostKeys) return [{ key: range.key, end: left.key }, left];
    await new Promise<void>((resolve) => ports.timers.afterIo(resolve));
  }
}

function partly(error: unknown, deleted: number): unknown {
  if (!(error instanceof KvError)) return error;
  return new KvError(error.code, `${deleted} keys were deleted, then: ${error.message}`, {
    maybeApplied: true,
    details: error.details,
    cause: error,
  });
}
