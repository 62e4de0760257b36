/**
 * Restarts a read of the latest state that a compaction has overtaken.
 *
 * A read in several steps fixes a revision in its first step, and asks for that revision in the others. If
 * the caller named no revision, it has no use for COMPACTED: a newer revision serves it as well.
 */
import { hasCode } from '../errors.ts';

/** Each failed attempt takes another compaction within the time of one read. */
const MAX_ATTEMPTS = 16;

interface PointInHistory {
  readonly revision?: number | undefined;
  readonly atTimeMs?: number | undefined;
}

/** Whether a read names neither a revision nor a time. */
export function readsLatest({ revision, atTimeMs }: PointInHistory): boolean {
  return !revision && atTimeMs === undefined;
}

/** Whether a read that failed with `error` should start again. */
export function isOvertaken(error: unknown, request: PointInHistory): boolean {
  return hasCode(error, 'COMPACTED') && readsLatest(request);
}

/** Runs `read` until no compaction overtakes it. REQUIRES: a failed attempt has had no effect. */
export async function withRestarts<T>(request: PointInHistory, read: () => Promise<T>): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await read();
    } catch (error) {
      if (attempt === MAX_ATTEMPTS || !isOvertaken(error, request)) throw error;
    }
  }
}
