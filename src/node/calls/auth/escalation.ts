/**
 * Prevents privilege escalation by non-root users who have the `users` action.
 *
 * By design, they can grant themselves any key permission. They cannot change the root role or its holders,
 * or enable or disable auth. They also cannot obtain an action that they lack, whether by granting it,
 * granting a role with it, or changing the password of a user who has it.
 *
 * Racing with a change by root gains nothing: the outcome is the same as if their change had come just before
 * it.
 */
import type { AuthTable, UserPermissions } from '../../../kv/auth/auth.ts';
import { type AuthChange, ROOT } from '../../../kv/model/auth_types.ts';
import type { Refusal } from '../../../kv/model/command.ts';
import { ACTIONS, type AdminAction, actionKey, actionOf } from '../../../wire/commands/actions.ts';
import type { AuthRequest } from '../../../wire/messages/messages.ts';

export function hasAction({ root, write }: UserPermissions, action: AdminAction): boolean {
  return root || write.coversKey(actionKey(action));
}

/**
 * Returns a refusal if the change would escalate the user's privileges, otherwise undefined.
 * REQUIRES: auth is enabled, and the user has the `users` action.
 */
export function refuseEscalation(
  auth: AuthTable,
  user: string,
  change: AuthChange | AuthRequest,
): Refusal | undefined {
  const caller = auth.permissionsOf(user);
  if (caller.root) return undefined;
  switch (change.type) {
    case 'enable':
    case 'disable':
      return rootRequired('switches enforcement');
    case 'userAdd':
      return undefined;
    case 'userDelete':
    case 'userRevokeRole':
      return refuseRootUser(auth, change.user);
    case 'userChangePassword':
      return refuseRootUser(auth, change.user) ?? refuseExtraActions(caller, auth.permissionsOf(change.user));
    case 'userGrantRole':
      return refuseRootUser(auth, change.user) ?? refuseRole(auth, caller, change.role);
    case 'roleAdd':
    case 'roleDelete':
    case 'roleRevoke':
      return refuseRootRole(change.role);
    case 'roleGrant': {
      const action = actionOf(change.grant);
      const lacking = action !== undefined && !hasAction(caller, action) ? missingAction(action) : undefined;
      return refuseRootRole(change.role) ?? lacking;
    }
  }
}

function refuseRootUser(auth: AuthTable, user: string): Refusal | undefined {
  return auth.permissionsOf(user).root ? rootRequired('changes users who have the role root') : undefined;
}

function refuseRootRole(role: string): Refusal | undefined {
  return role === ROOT ? rootRequired('changes, grants or revokes the role root') : undefined;
}

function refuseRole(auth: AuthTable, caller: UserPermissions, role: string): Refusal | undefined {
  const granted = auth.role(role)?.grants.map(actionOf) ?? [];
  const lacking = granted.find((action) => action !== undefined && !hasAction(caller, action));
  return refuseRootRole(role) ?? (lacking && missingAction(lacking));
}

function refuseExtraActions(caller: UserPermissions, target: UserPermissions): Refusal | undefined {
  const lacking = ACTIONS.find((action) => hasAction(target, action) && !hasAction(caller, action));
  return lacking && missingAction(lacking);
}

function rootRequired(operation: string): Refusal {
  return { code: 'PERMISSION_DENIED', message: `permission denied: only who has the role root ${operation}` };
}

function missingAction(action: AdminAction): Refusal {
  const message = `permission denied: who does not have the action ${action} cannot give or take over it`;
  return { code: 'PERMISSION_DENIED', message };
}
