/**
 * Turns etcd's changes and leases into the steps of an import (kv/model/import_types.ts).
 *
 * Invariant: a step ends between two revisions, unless one revision alone is too large for a command.
 */
import type { KeyValue } from '../../api/etcd/messages/kv.ts';
import { KvError } from '../../foundation/errors.ts';
import { MAX_LEASE_TTL_MS } from '../../kv/leases.ts';
import type { ImportedChange, ImportStep, Position } from '../../kv/model/import_types.ts';
import { storedKey } from '../../kv/model/keyspace.ts';
import { EMPTY_BYTES, MAX_KEY_BYTES, MAX_VALUE_BYTES } from '../../kv/model/limits.ts';

const USUAL_STEP = { bytes: 1024 * 1024, changes: 2_000 };
/** Within the default size of a command, and the number of items that any node decodes. */
const LARGEST_STEP = { bytes: 4 * 1024 * 1024, changes: 25_000 };
const LEASES_PER_STEP = 10_000;
const SHOWN_KEY_BYTES = 80;

export const leaseTtlMs = (seconds: number): number =>
  Math.min(Math.max(0, seconds) * 1_000, MAX_LEASE_TTL_MS);

/**
 * Converts a version of a key. A delete has version 0.
 * @throws KvError KEY_TOO_LARGE, VALUE_TOO_LARGE
 */
export function changeOf({ revision, sub }: Position, kv: KeyValue, ttlMs: number): ImportedChange {
  const { key, value, version, create_revision: createRevision, lease } = kv;
  if (key.length > MAX_KEY_BYTES || value.length > MAX_VALUE_BYTES) {
    const name = JSON.stringify(Buffer.from(key.subarray(0, SHOWN_KEY_BYTES)).toString());
    throw new KvError(
      key.length > MAX_KEY_BYTES ? 'KEY_TOO_LARGE' : 'VALUE_TOO_LARGE',
      `the key ${name} of revision ${revision} has ${key.length} bytes and its value ${value.length}; the limits are ${MAX_KEY_BYTES} and ${MAX_VALUE_BYTES}: delete it in etcd, and compact etcd`,
    );
  }
  const stored = storedKey(key);
  return version === 0
    ? { revision, sub, key: stored, value: EMPTY_BYTES, createRevision: 0, version, lease: 0n, ttlMs: 0 }
    : { revision, sub, key: stored, value, createRevision, version, lease, ttlMs };
}

/** REQUIRES: `pages` hold all changes within [from, to), in order. */
export async function* changeSteps(
  run: number,
  range: { readonly from: Position; readonly to: Position },
  pages: AsyncIterable<readonly ImportedChange[]> | Iterable<readonly ImportedChange[]>,
): AsyncGenerator<ImportStep, void, void> {
  let { from } = range;
  let changes: ImportedChange[] = [];
  let bytes = 0;
  for await (const page of pages) {
    for (const change of page) {
      const last = changes.at(-1);
      const continues = last?.revision === change.revision;
      const limit = continues ? LARGEST_STEP : USUAL_STEP;
      const changeBytes = change.key.length + change.value.length;
      if (last !== undefined && (bytes + changeBytes > limit.bytes || changes.length >= limit.changes)) {
        const to = { revision: change.revision, sub: continues ? change.sub : 0 };
        yield { step: 'changes', run, from, to, changes };
        [from, changes, bytes] = [to, [], 0];
      }
      changes.push(change);
      bytes += changeBytes;
    }
  }
  yield { step: 'changes', run, from, to: range.to, changes };
}

export function* leaseSteps(run: number, ttlsMs: ReadonlyMap<bigint, number>): Generator<ImportStep> {
  const leases = Array.from(ttlsMs, ([lease, ttlMs]) => ({ lease, ttlMs }));
  for (let at = 0; at < leases.length; at += LEASES_PER_STEP)
    yield { step: 'leases', run, leases: leases.slice(at, at + LEASES_PER_STEP) };
}
