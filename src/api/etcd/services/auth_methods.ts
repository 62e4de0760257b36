/** etcd's Auth service: users, roles, and the tokens that calls carry in their metadata. */
import type { Grant, PermissionKind } from '../../../kv/model/auth_types.ts';
import { storedKey, userKey } from '../../../kv/model/keyspace.ts';
import { actionOf } from '../../../wire/commands/actions.ts';
import type { AuthRequest } from '../../../wire/messages/messages.ts';
import { etcdError } from '../etcd_errors.ts';
import * as messages from '../messages/auth.ts';
import type { ResponseHeader } from '../messages/kv.ts';
import { type ServiceTable, type UnaryMethod, unary } from '../method.ts';
import type { MessageType } from '../protobuf/message_type.ts';
import { CODE, GrpcError } from '../status.ts';
import {
  callOptionsOf,
  type EtcdContext,
  ResponseHeaders,
  storedEndOf,
  toEtcdRangeEnd,
} from './etcd_context.ts';

/** Indexed by etcd's Permission.Type value. */
const PERMISSION_KINDS: readonly PermissionKind[] = ['read', 'write', 'readwrite'];

type HeaderOnlyResponse = { header: ResponseHeader | undefined };

export function authService({ service }: EtcdContext): ServiceTable {
  const headers = new ResponseHeaders(service);
  /** Defines a method that applies an auth change and responds with only a header. */
  const change = <Request extends object>(
    name: string,
    request: MessageType<Request>,
    response: MessageType<HeaderOnlyResponse>,
    changeOf: (request: Request) => AuthRequest,
  ): UnaryMethod =>
    unary(name, request, response, async (message, call) => {
      await service.auth.change(changeOf(message), callOptionsOf(service, call));
      return { header: headers.header() };
    });
  return {
    name: 'etcdserverpb.Auth',
    methods: [
      change('AuthEnable', messages.AuthEnableRequest, messages.AuthEnableResponse, () => ({
        type: 'enable',
      })),
      change('AuthDisable', messages.AuthDisableRequest, messages.AuthDisableResponse, () => ({
        type: 'disable',
      })),
      unary('AuthStatus', messages.AuthStatusRequest, messages.AuthStatusResponse, async (_request, call) => {
        const { enabled, authRevision } = await service.auth.status(callOptionsOf(service, call));
        return { header: headers.header(), enabled, authRevision };
      }),
      unary(
        'Authenticate',
        messages.AuthenticateRequest,
        messages.AuthenticateResponse,
        async ({ name, password }, { timeoutMs, caller, responseMemory }) => {
          // Pass no identity: any token sent with an Authenticate call is ignored.
          const { token } = await service.auth.authenticate(name, password, {
            timeoutMs,
            caller,
            responseMemory,
          });
          if (token === '') throw new GrpcError(CODE.UNIMPLEMENTED, 'etcdserver: this node issues no tokens');
          return { header: headers.header(), token };
        },
      ),
      change('UserAdd', messages.AuthUserAddRequest, messages.AuthUserAddResponse, (request) => {
        rejectHashedPassword(request.hashedPassword);
        const password = request.options?.no_password === true ? undefined : request.password;
        return { type: 'userAdd', user: request.name, password };
      }),
      unary('UserGet', messages.AuthUserGetRequest, messages.AuthUserGetResponse, async ({ name }, call) => {
        const { roles } = await service.auth.user(name, callOptionsOf(service, call));
        return { header: headers.header(), roles: [...roles] };
      }),
      unary(
        'UserList',
        messages.AuthUserListRequest,
        messages.AuthUserListResponse,
        async (_request, call) => ({
          users: await service.auth.users(callOptionsOf(service, call)),
          header: headers.header(),
        }),
      ),
      change('UserDelete', messages.AuthUserDeleteRequest, messages.AuthUserDeleteResponse, ({ name }) => ({
        type: 'userDelete',
        user: name,
      })),
      change(
        'UserChangePassword',
        messages.AuthUserChangePasswordRequest,
        messages.AuthUserChangePasswordResponse,
        ({ name, password, hashedPassword }) => {
          rejectHashedPassword(hashedPassword);
          return { type: 'userChangePassword', user: name, password };
        },
      ),
      change(
        'UserGrantRole',
        messages.AuthUserGrantRoleRequest,
        messages.AuthUserGrantRoleResponse,
        ({ user, role }) => ({ type: 'userGrantRole', user, role }),
      ),
      change(
        'UserRevokeRole',
        messages.AuthUserRevokeRoleRequest,
        messages.AuthUserRevokeRoleResponse,
        ({ name, role }) => ({ type: 'userRevokeRole', user: name, role }),
      ),
      change('RoleAdd', messages.AuthRoleAddRequest, messages.AuthRoleAddResponse, ({ name }) => ({
        type: 'roleAdd',
        role: name,
      })),
      unary('RoleGet', messages.AuthRoleGetRequest, messages.AuthRoleGetResponse, async ({ role }, call) => {
        const { grants } = await service.auth.role(role, callOptionsOf(service, call));
        // Omit action grants, which etcd's API cannot express.
        const keys = grants.filter((grant) => actionOf(grant) === undefined);
        return { header: headers.header(), perm: keys.map(permissionOf) };
      }),
      unary(
        'RoleList',
        messages.AuthRoleListRequest,
        messages.AuthRoleListResponse,
        async (_request, call) => ({
          roles: await service.auth.roles(callOptionsOf(service, call)),
          header: headers.header(),
        }),
      ),
      change('RoleDelete', messages.AuthRoleDeleteRequest, messages.AuthRoleDeleteResponse, ({ role }) => ({
        type: 'roleDelete',
        role,
      })),
      unary(
        'RoleGrantPermission',
        messages.AuthRoleGrantPermissionRequest,
        messages.AuthRoleGrantPermissionResponse,
        async ({ name, perm }, call) => {
          const options = callOptionsOf(service, call);
          const grant = grantOrErrorOf(perm);
          if (grant instanceof GrpcError) {
            // As in etcd, a permission error comes first. Listing roles needs the same right as changing one.
            await service.auth.roles(options);
            throw grant;
          }
          await service.auth.change({ type: 'roleGrant', role: name, grant }, options);
          return { header: headers.header() };
        },
      ),
      change(
        'RoleRevokePermission',
        messages.AuthRoleRevokePermissionRequest,
        messages.AuthRoleRevokePermissionResponse,
        ({ role, key, range_end: end }) => ({
          type: 'roleRevoke',
          role,
          key: storedKey(key),
          end: storedEndOf(end),
        }),
      ),
    ],
  };
}

type Permission = ReturnType<typeof messages.Permission.create>;

/** Returns undefined for an unknown type of permission. */
export function grantOf({ permType, key, range_end }: Permission): Grant | undefined {
  const kind = PERMISSION_KINDS[permType];
  return kind && { kind, key: storedKey(key), end: storedEndOf(range_end) };
}

function grantOrErrorOf(perm: Permission | undefined): Grant | GrpcError {
  if (perm === undefined) return etcdError('PermissionNotGiven');
  if (perm.key.length === 0) return etcdError('InvalidAuthMgmt');
  return grantOf(perm) ?? new GrpcError(CODE.INVALID_ARGUMENT, 'etcdserver: unknown permission');
}

function permissionOf({ kind, key, end }: Grant): Permission {
  return { permType: PERMISSION_KINDS.indexOf(kind), key: userKey(key), range_end: toEtcdRangeEnd(end) };
}

/**
 * Rejects pre-hashed passwords, because clients use a different hash scheme than Kvorum.
 * @throws GrpcError
 */
function rejectHashedPassword(hashedPassword: string): void {
  if (hashedPassword !== '') {
    throw new GrpcError(CODE.UNIMPLEMENTED, 'etcdserver: passwords are hashed here, not by clients');
  }
}
