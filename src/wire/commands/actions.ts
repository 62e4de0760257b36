/**
 * Administrative actions that a role can grant. Each is stored as a write grant on one key in the system key
 * space.
 *
 *     action grant := kind write, key 0x00 "action/" name, no end
 *
 * Invariants:
 * - Clients can reference system keys only in such grants (as_user.ts), so a grant on user keys never covers
 *   an action.
 * - Every release that supports roles stores, replicates and restores these grants like any other.
 */

import { KvError } from '../../foundation/errors.ts';
import { compareKeys } from '../../foundation/record.ts';
import { findSimilarWord } from '../../foundation/wording/did_you_mean.ts';
import type { Grant } from '../../kv/model/auth_types.ts';
import { SPACE_SYSTEM } from '../../kv/model/keyspace.ts';

/** All actions, in display order. */
export const ACTIONS = [
  'members',
  'users',
  'backup',
  'compaction',
  'quotas',
  'alarms',
  'maintenance',
  'replica',
] as const;

/**
 * An administrative permission:
 * - `members`: add, update, promote and remove members, and transfer leadership.
 * - `users`: manage users, roles and grants.
 * - `backup`: take a snapshot of the whole store.
 * - `compaction`: drop history, and reclaim its space.
 * - `quotas`: set, remove and list quotas.
 * - `alarms`: raise and clear alarms.
 * - `maintenance`: compute hashes of the store.
 * - `replica`: keep a copy of the whole store, with `open({ join })`.
 */
export type AdminAction = (typeof ACTIONS)[number];

const KEYS: ReadonlyMap<AdminAction, Uint8Array> = new Map(
  ACTIONS.map((action) => [
    action,
    Uint8Array.of(SPACE_SYSTEM, ...new TextEncoder().encode(`action/${action}`)),
  ]),
);

/** Returns the system key that represents the action in grants. */
export function actionKey(action: AdminAction): Uint8Array {
  return KEYS.get(action) as Uint8Array;
}

export function actionGrant(action: AdminAction): Grant {
  return { kind: 'write', key: actionKey(action), end: undefined };
}

/** Returns the action that a grant represents, or undefined for an ordinary key grant. */
export function actionOf({ key, end }: Pick<Grant, 'key' | 'end'>): AdminAction | undefined {
  if (key[0] !== SPACE_SYSTEM || end !== undefined) return undefined;
  return ACTIONS.find((action) => compareKeys(actionKey(action), key) === 0);
}

/** @throws KvError INVALID_ARGUMENT for an unknown action name. */
export function parseAction(name: unknown): AdminAction {
  const found = ACTIONS.find((action) => action === name);
  if (found !== undefined) return found;
  const suggestion = typeof name === 'string' ? findSimilarWord(name, ACTIONS) : undefined;
  const hint = suggestion === undefined ? '' : ` (did you mean ${suggestion}?)`;
  throw new KvError(
    'INVALID_ARGUMENT',
    `unknown action ${JSON.stringify(name)}${hint}; the actions are ${ACTIONS.join(', ')}`,
  );
}
