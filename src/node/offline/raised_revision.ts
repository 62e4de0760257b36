/**
 * Derives the initial state of a restored or recovered cluster from the state of the old one, like etcd's
 * `--bump-revision` with `--mark-compacted`.
 *
 * For example, a backup ends at revision 500, but clients saw revision 600 before the cluster was lost.
 * Without a bump, the new cluster would reuse revisions 501 to 600 for different writes.
 *
 * Invariant: the revision never goes backwards for a client that saw writes which the new store lacks. It is
 * raised above any revision that a client may have seen, and all earlier revisions are marked compacted. A
 * read or watch at an old revision then fails instead of returning different data.
 */
import { KvError } from '../../foundation/errors.ts';
import type { KvState } from '../../kv/state_machine.ts';

/**
 * How far a restore or a recovery raises the revision by default. It exceeds what a store writes between two
 * backups, so that no revision that a client has seen is reused.
 */
export const DEFAULT_BUMP_REVISION = 1_000_000_000;
const MAX_REVISION = 2 ** 52;

/**
 * Returns how much a restore adds to `revision`, so that the result exceeds `knownRevision`, the highest
 * revision in the backup, by at least half of `bumpRevision`. For example, with `revision` 500,
 * `knownRevision` 600 and `bumpRevision` 1000, it returns 1000.
 *
 * The amount is a multiple of `bumpRevision`. Members that restore one after another then add the same
 * amount, even if the backup has grown a little in between.
 */
export function bumpBeyond(knownRevision: number, revision: number, bumpRevision: number): number {
  const behind = Math.max(0, knownRevision - revision);
  return bumpRevision === 0 ? behind : Math.ceil(behind / bumpRevision + 0.5) * bumpRevision;
}

/**
 * Returns the state with which a restored or recovered cluster starts. Raises the revision by `bumpRevision`,
 * marks earlier revisions as compacted, and drops sessions and alarms. Users, leases and quotas are kept.
 * @throws KvError INVALID_ARGUMENT
 */
export function withRaisedRevision(kv: KvState, bumpRevision: number): KvState {
  const revision = kv.revision + bumpRevision;
  if (!Number.isSafeInteger(bumpRevision) || bumpRevision < 0 || revision > MAX_REVISION) {
    const message = `invalid revision bump ${bumpRevision}, allowed: 0 to ${MAX_REVISION - kv.revision}`;
    throw new KvError('INVALID_ARGUMENT', message);
  }
  const { alarms: _alarms, times: _times, auth, quotas, ...rest } = kv;
  const users = auth === undefined ? undefined : { ...auth, sessions: [] };
  // A new quota counts the existing keys in the background, reading at one revision (`countingFrom`). That
  // revision is about to be compacted, so an unfinished count starts again at the new revision.
  const restartedQuotas = quotas?.map((quota) =>
    quota.countingFrom === 0 ? quota : { ...quota, countingFrom: revision, bytes: 0, keys: 0 },
  );
  // The newest revision stays uncompacted, so that a watch can start at the revision that a read reports.
  const compactRevision = Math.max(kv.compactRevision, revision - 1);
  const restored = { ...rest, revision, compactRevision, sessions: [], auth: users };
  return restartedQuotas === undefined ? restored : { ...restored, quotas: restartedQuotas };
}
