/**
 * REST routes for users, roles and rights. Each is one method of `store.auth`, called in the caller's name.
 *
 * Invariant: no response quotes a body that may hold a password.
 */

import * as z from 'zod';
import { AuthAdmin } from '../../../client/auth_admin.ts';
import type { GrantKeys } from '../../../client/types/auth_types.ts';
import type { CallByName } from '../../../client/types/channel.ts';
import { invalidArgument } from '../../../foundation/errors.ts';
import { methodOf } from '../../../service/calls.ts';
import { SMALL_REQUEST_BYTES } from '../../../wire/client/client_frames.ts';
import { ACTIONS } from '../../../wire/commands/actions.ts';
import { component, count, encoding, KeyName, keyJson } from '../routing/components.ts';
import { jsonBody } from '../routing/json_body.ts';
import { bytesOf, KEY_IN_QUERY, nameInPath, RANGE_QUERY } from '../routing/parameters.ts';
import {
  jsonRoute,
  type Method,
  type ParsedParams,
  type Route,
  type RoutedRequest,
  type Shape,
} from '../routing/route.ts';

const USER = '/v1/users/{user}';
const ROLE = '/v1/roles/{role}';
const permission = z.enum(['read', 'write', 'readwrite']);
const PLACEHOLDERS = { user: nameInPath, role: nameInPath, permission, action: z.enum(ACTIONS) };
const GRANT_QUERY = { ...KEY_IN_QUERY, ...RANGE_QUERY };

const name = z.string().min(1);
const names = z.array(z.string());
const password = z.string().min(1).nullable().describe('Null for a user who cannot log in with a password.');
const Changed = component('Changed', z.object({ ok: z.literal(true) }));
const Grant = z.object({
  permission,
  ...KeyName.shape,
  end: z.string().optional().describe('Exclusive. Absent for a single key, and empty for no upper bound.'),
  endEncoding: encoding,
});

function authOf({ api, options }: Pick<RoutedRequest, 'api' | 'options'>): AuthAdmin {
  const call: CallByName = (name, args) => Promise.resolve(methodOf(api.service, name)(...args, options));
  return new AuthAdmin(call, api.limits.maxKeyBytes);
}

/** Defines a route that makes one change. */
function change<Query extends Shape = Record<never, z.ZodType>, Body = undefined>(
  operationId: string,
  place: `${Method} /${string}`,
  summary: string,
  run: (
    auth: AuthAdmin,
    path: ParsedParams<typeof PLACEHOLDERS>,
    input: { query: ParsedParams<Query>; body: Body },
  ) => Promise<void>,
  input: { readonly query?: Query; readonly body?: z.ZodType<Body> } = {},
): Route {
  const [method, path] = place.split(' ') as [Method, string];
  const used = Object.entries(PLACEHOLDERS).filter(([name]) => path.includes(`{${name}}`));
  return jsonRoute({
    operationId,
    method,
    path,
    summary,
    ...input,
    inPath: Object.fromEntries(used) as typeof PLACEHOLDERS,
    answer: Changed,
    async handle(call) {
      await run(authOf(call), call.path, call);
      return { ok: true as const };
    },
  });
}

/** The usual errors for a malformed body quote it. */
function withSecretBody(example: string, route: Route): Route {
  const isValid = (body: Uint8Array): boolean => {
    try {
      return body.length <= SMALL_REQUEST_BYTES && jsonBody(body, route.body!) !== undefined;
    } catch {
      // The caller reports it, without the cause.
      return false;
    }
  };
  const problem = `the body must be JSON of the form ${example}, without empty strings; use null for no password`;
  return {
    ...route,
    run: (incoming) =>
      incoming.request.body.length === 0 || isValid(incoming.request.body)
        ? route.run(incoming)
        : Promise.reject(invalidArgument(problem)),
  };
}

/** `AuthAdmin` refuses a selection that is missing or contradicts itself. */
function keysOf(query: ParsedParams<typeof GRANT_QUERY>, kind: z.output<typeof permission>): GrantKeys {
  const [key, prefix, start, end] = (['key', 'prefix', 'start', 'end'] as const).map((one) =>
    bytesOf(query, one),
  );
  // An unset variable must not widen a grant.
  if (end?.length === 0) throw invalidArgument('end is empty: use start alone for a range without an end');
  const given = Object.entries({ key, prefix, start, end }).filter(([, bound]) => bound !== undefined);
  return { ...Object.fromEntries(given), permission: kind } as GrantKeys;
}

export const AUTH_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'listUsers',
    method: 'GET',
    path: '/v1/users',
    summary: 'Lists the names of all users.',
    answer: component('Users', z.object({ users: names })),
    handle: async (call) => ({ users: await authOf(call).users() }),
  }),
  withSecretBody(
    '{"name": "...", "password": "..."}',
    change(
      'addUser',
      'POST /v1/users',
      'Adds a user.',
      (auth, _, { body }) => auth.addUser(body.name, body.password ?? undefined),
      {
        body: component('NewUser', z.strictObject({ name, password })),
      },
    ),
  ),
  jsonRoute({
    operationId: 'getUser',
    method: 'GET',
    path: USER,
    summary: 'Returns the roles of a user.',
    inPath: { user: nameInPath },
    answer: component('User', z.object({ name, roles: names })),
    handle: (call) => authOf(call).user(call.path.user),
  }),
  change('deleteUser', `DELETE ${USER}`, 'Deletes a user.', (auth, { user }) => auth.deleteUser(user)),
  withSecretBody(
    '{"password": "..."}',
    change(
      'changePassword',
      `PUT ${USER}/password`,
      "Changes a password, and so ends the user's logins.",
      (auth, { user }, { body }) => auth.changePassword(user, body.password ?? undefined),
      {
        body: component('NewPassword', z.strictObject({ password })),
      },
    ),
  ),
  change('grantRole', `PUT ${USER}/roles/{role}`, 'Grants a role to a user.', (auth, { user, role }) =>
    auth.grantRole(user, role),
  ),
  change('revokeRole', `DELETE ${USER}/roles/{role}`, 'Revokes a role from a user.', (auth, { user, role }) =>
    auth.revokeRole(user, role),
  ),
  jsonRoute({
    operationId: 'listRoles',
    method: 'GET',
    path: '/v1/roles',
    summary: 'Lists the names of all roles.',
    answer: component('Roles', z.object({ roles: names })),
    handle: async (call) => ({ roles: await authOf(call).roles() }),
  }),
  change('addRole', 'POST /v1/roles', 'Adds a role.', (auth, _, { body }) => auth.addRole(body.name), {
    body: component('NewRole', z.strictObject({ name })),
  }),
  jsonRoute({
    operationId: 'getRole',
    method: 'GET',
    path: ROLE,
    summary: 'Returns the rights of a role.',
    inPath: { role: nameInPath },
    answer: component(
      'Role',
      z.object({ name, grants: z.array(Grant), actions: z.array(PLACEHOLDERS.action) }),
    ),
    async handle(call) {
      const role = await authOf(call).role(call.path.role);
      const grants = role.grants.map(({ permission, key, end }) => {
        const bound = end && keyJson(end);
        return { permission, ...keyJson(key), end: bound?.key, endEncoding: bound?.keyEncoding };
      });
      return { ...role, grants };
    },
  }),
  change('deleteRole', `DELETE ${ROLE}`, 'Deletes a role.', (auth, { role }) => auth.deleteRole(role)),
  change(
    'grantKeys',
    `PUT ${ROLE}/grants/{permission}`,
    'Grants a permission on a key, a prefix or a range.',
    (auth, { role, permission }, { query }) => auth.grant(role, permission, keysOf(query, permission)),
    { query: GRANT_QUERY },
  ),
  change(
    'revokeKeys',
    `DELETE ${ROLE}/grants/{permission}`,
    'Revokes a permission on exactly these keys.',
    (auth, { role, permission }, { query }) => auth.revoke(role, keysOf(query, permission)),
    { query: GRANT_QUERY },
  ),
  change('grantAction', `PUT ${ROLE}/actions/{action}`, 'Grants an admin action.', (auth, { role, action }) =>
    auth.grantAction(role, action),
  ),
  change(
    'revokeAction',
    `DELETE ${ROLE}/actions/{action}`,
    'Revokes an admin action.',
    (auth, { role, action }) => auth.revokeAction(role, action),
  ),
  jsonRoute({
    operationId: 'getAuthStatus',
    method: 'GET',
    path: '/v1/auth',
    summary: 'Returns whether authentication is enabled.',
    isOpen: true,
    answer: component('AuthStatus', z.object({ enabled: z.boolean(), authRevision: count })),
    handle: (call) => authOf(call).status(),
  }),
  jsonRoute({
    operationId: 'logout',
    method: 'POST',
    path: '/v1/logout',
    summary: "Ends all tokens of the caller's user.",
    answer: Changed,
    handle: ({ api, options }) => api.service.auth.logOut(options).then(() => ({ ok: true as const })),
  }),
  change(
    'enableAuth',
    'POST /v1/auth/enable',
    'Enables authentication. The user root must have the role root.',
    (auth) => auth.enable(),
  ),
  change('disableAuth', 'POST /v1/auth/disable', 'Disables authentication.', (auth) => auth.disable()),
];
