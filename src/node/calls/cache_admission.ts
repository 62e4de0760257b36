/** Rejects the bound of a new cache if no quota is left to count it, because nothing could enforce it. */
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { KvError } from '../../foundation/errors.ts';
import type { Command } from '../../kv/model/command.ts';
import { someStep } from '../../kv/model/steps.ts';
import { MAX_QUOTAS, type QuotaState } from '../../kv/quotas.ts';
import { BOUND_ALARM, cacheBefore, ENTRIES } from '../../layer_rules/cache_keys.ts';

export const cacheOf = (key: Uint8Array, ending: string): string | undefined =>
  key.at(-1) === 0 ? cacheBefore(nameOf(key), ending) : undefined;

/** @throws KvError UNSUPPORTED, because a `set` takes QUOTA_EXCEEDED for a full cache */
export function admitCaches(command: Command, quotas: readonly QuotaState[]): void {
  if (quotas.length < MAX_QUOTAS) return;
  someStep(command, (step) => {
    const cache = step.type === 'put' && step.ifMissing && cacheOf(step.key, BOUND_ALARM);
    if (!cache || quotas.some(({ prefix }) => cacheOf(prefix, ENTRIES) === cache)) return;
    throw new KvError('UNSUPPORTED', `a new cache needs a quota, but all ${MAX_QUOTAS} are used: remove one`);
  });
}
