/**
 * The state with which a new cluster goes on from the data of an old one.
 *
 * Invariant (known failure 26): no client that saw more of the old store than there is in the new one takes up something else: the revision is raised above all that it may have seen, and everything
 * below is compacted, so that whoever reads or watches from an old revision is told.
 */
import { KvError } from '../../errors.ts';
import type { KvState } from '../../kv/state_machine.ts';

/** More than a store writes between two backups. */
export const DEFAULT_BUMP_REVISION = 1_000_000_000;
const MAX_REVISION = 2 ** 52;

/** Sessions and alarms end; users, leases and quotas stay. @throws KvError INVALID_ARGUMENT */
export function withRaisedRevision(kv: KvState, bumpRevision: number): KvState {
  const revision = kv.revision + bumpRevision;
  if (!Number.isSafeInteger(bumpRevision) || bumpRevision < 0 || revision > MAX_REVISION) {
    const message = `the revision is raised by ${bumpRevision}, allowed: 0 to ${MAX_REVISION - kv.revision}`;
    throw new KvError('INVALID_ARGUMENT', message);
  }
  const { alarms: _alarms, times: _times, auth, quotas, ...rest } = kv;
  const users = auth === undefined ? undefined : { ...auth, sessions: [] };
  // What was still to be counted is counted as of now: nothing older can be read any more.
  const counting = quotas?.map((quota) =>
    quota.countingFrom === 0 ? quota : { ...quota, countingFrom: revision, bytes: 0, keys: 0 },
  );
  const restored = { ...rest, revision, compactRevision: revision, sessions: [], auth: users };
  return counting === undefined ? restored : { ...restored, quotas: counting };
}
