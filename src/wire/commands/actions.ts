/**
 * The actions of administration that a role can grant, and how they are stored: as a grant to write one key of the store's own space.
 *
 *     grant of an action := kind write, key 0x00 "action/" name, no end
 *
 * Invariants: clients can name keys of that space in such a grant only (as_user.ts), so that no range of users' keys ever covers an action; every release that knows roles stores, copies
 * and restores these grants like any other.
 */
import { KvError } from '../../errors.ts';
import { nearestOf } from '../../foundation/did_you_mean.ts';
import type { Grant } from '../../kv/model/auth_types.ts';
import { SPACE_SYSTEM } from '../../kv/model/keyspace.ts';
import { compareKeys } from '../../record.ts';

/** In the order in which they are shown. */
export const ACTIONS = [
  'members',
  'users',
  'backup',
  'compaction',
  'quotas',
  'alarms',
  'maintenance',
] as const;

/**
 * `members`: add, update, promote and remove members, move leadership. `users`: users, roles and what they grant. `backup`: a snapshot of the whole store. `compaction`: drop history.
 * `quotas`: set, remove and list quotas. `alarms`: raise and clear alarms. `maintenance`: compute hashes of the store.
 */
export type AdminAction = (typeof ACTIONS)[number];

const KEYS: ReadonlyMap<AdminAction, Uint8Array> = new Map(
  ACTIONS.map((action) => [
    action,
    Uint8Array.of(SPACE_SYSTEM, ...new TextEncoder().encode(`action/${action}`)),
  ]),
);

/** The stored key that a grant of the action names. */
export function actionKey(action: AdminAction): Uint8Array {
  return KEYS.get(action) as Uint8Array;
}

export function actionGrant(action: AdminAction): Grant {
  return { kind: 'write', key: actionKey(action), end: undefined };
}

/** The action that a grant is about; undefined: it is about keys of users. */
export function actionOf({ key, end }: Pick<Grant, 'key' | 'end'>): AdminAction | undefined {
  if (key[0] !== SPACE_SYSTEM || end !== undefined) return undefined;
  return ACTIONS.find((action) => compareKeys(actionKey(action), key) === 0);
}

/** @throws KvError INVALID_ARGUMENT for a name that no action has */
export function parseAction(name: unknown): AdminAction {
  const found = ACTIONS.find((action) => action === name);
  if (found !== undefined) return found;
  const near = typeof name === 'string' ? nearestOf(name, ACTIONS) : undefined;
  const hint = near === undefined ? '' : ` (did you mean ${near}?)`;
  throw new KvError(
    'INVALID_ARGUMENT',
    `there is no action ${JSON.stringify(name)}${hint}; the actions are ${ACTIONS.join(', ')}`,
  );
}
