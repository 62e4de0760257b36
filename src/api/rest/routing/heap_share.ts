/**
 * Bounds the heap and the event loop time that routes spend on processing users' values.
 *
 * Invariants:
 * - The requests of one user hold at most a quarter of the heap, and those of all users half as much again,
 *   so one user always leaves room for another.
 * - A request that is alone needs no room beside watches and workers.
 * - Small requests have a reserve beyond that, which only their own user can use up.
 */
import { type PlainView, plainView } from '../../../client/plain_view.ts';
import { MARK } from '../../../client/stored_value.ts';
import { bufferOf } from '../../../foundation/encoding/byte_views.ts';
import { KvError } from '../../../foundation/errors.ts';
import { TurnShare } from '../../../foundation/pacing/turns.ts';
import type { Ports } from '../../../foundation/ports.ts';
import type { CallOptions } from '../../../service/service.ts';
import { heapShareBytes, parsedHeap } from '../../../storage/heap_account.ts';
import { countJsonParts } from '../../../wire/bytes/json_outline.ts';

const USER_BYTES = heapShareBytes('parsedValuesOfUser');
const SMALL_BYTES = 128 * 1024;
const SMALL_RESERVE_BYTES = USER_BYTES / 8;
const PART_HEAP_BYTES = 32;
const RETRY_MS = 100;

interface UserShare {
  requests: number;
  heldBytes: number;
  /** By node, because a process may run several. */
  readonly turns: WeakMap<Ports, TurnShare>;
}

/** Of the users with a running request. Callers without a login count as one. */
const shares = new Map<string, UserShare>();

/** Estimates what JSON takes once it is parsed. */
export const parsedBytesOf = (json: Uint8Array): number =>
  2 * json.length + PART_HEAP_BYTES * countJsonParts(json);

/** For a value that is parsed and dropped in one step, and so needs no reservation. */
export const isParsable = (json: Uint8Array): boolean =>
  json.length * (2 + PART_HEAP_BYTES) <= USER_BYTES || parsedBytesOf(json) <= USER_BYTES;

/** As `plainView`, but a wrapper that is too large to parse counts as damaged, with REQUEST_TOO_LARGE. */
export const boundedPlainView = (stored: Uint8Array): PlainView =>
  !bufferOf(stored).includes(MARK) || isParsable(stored)
    ? plainView(stored)
    : { bytes: stored, damage: tooLarge(parsedBytesOf(stored), 'read the value without plain') };

const tooLarge = (sizeBytes: number, remedy: string): KvError =>
  new KvError(
    'REQUEST_TOO_LARGE',
    `the request needs more than ${USER_BYTES} bytes, a quarter of the node's heap: ${remedy}`,
    { details: { sizeBytes, limitBytes: USER_BYTES } },
  );

/**
 * Reserves heap until the request ends. What has the same name is counted once.
 * @throws KvError REQUEST_TOO_LARGE, RATE_LIMITED
 */
export type Hold = (name: string, bytes: number) => void;

/**
 * @param remedy Tells a caller whose request can never fit what to do instead.
 * @param work Gets the share of the event loop that all requests of the user have together.
 */
export async function withHeapShare<T>(
  { api: { ports }, options }: { readonly api: { readonly ports: Ports }; readonly options: CallOptions },
  remedy: string,
  work: (hold: Hold, turns: TurnShare) => Promise<T>,
): Promise<T> {
  const user = options.identity?.user ?? '';
  const share = shares.getOrInsertComputed(user, () => ({ requests: 0, heldBytes: 0, turns: new WeakMap() }));
  const turns = share.turns.getOrInsertComputed(ports, () => new TurnShare(ports, { pausesIfLong: true }));
  share.requests++;
  const held = new Map<string, number>();
  let [ownBytes, hasEnded] = [0, false];
  const hold: Hold = (name, bytes) => {
    const moreBytes = bytes - (held.get(name) ?? 0);
    if (moreBytes <= 0 || hasEnded) return;
    const [sizeBytes, userBytes] = [ownBytes + moreBytes, share.heldBytes + moreBytes];
    if (sizeBytes > USER_BYTES) throw tooLarge(sizeBytes, remedy);
    const fits =
      sizeBytes > SMALL_BYTES
        ? userBytes <= USER_BYTES && (moreBytes <= parsedHeap.freeBytes || parsedHeap.heldBytes === ownBytes)
        : userBytes <= USER_BYTES + SMALL_RESERVE_BYTES;
    if (!fits)
      throw new KvError('RATE_LIMITED', "other large requests hold the node's heap: try again", {
        details: { retryAfterMs: RETRY_MS },
      });
    held.set(name, bytes);
    ownBytes = sizeBytes;
    share.heldBytes = userBytes;
    parsedHeap.add(moreBytes);
  };
  try {
    return await work(hold, turns);
  } finally {
    hasEnded = true;
    parsedHeap.add(-ownBytes);
    share.heldBytes -= ownBytes;
    if (--share.requests === 0) shares.delete(user);
  }
}
