/**
 * Identifies the caller from a token in the call's metadata, or from the client certificate.
 *
 * Invariants:
 * - A unary call's token is verified once, before the method starts.
 * - A rejected token fails the call only when the method requests the identity, so errors have the same
 *   precedence as in etcd.
 * - Identification is synchronous unless a token needs verification.
 */
import type { MaybePromise } from '../../../../foundation/record.ts';
import { certificateUser } from '../../../../service/certificate_user.ts';
import type { Service } from '../../../../service/service.ts';
import { parseBearerToken } from '../../../bearer.ts';
import { requireLogin } from '../../../request_budget.ts';
import type { CallContext, IdentityGetter, Method, ServiceTable } from '../../method.ts';

const ANONYMOUS: IdentityGetter = () => undefined;

export function identifyCaller(service: Service, context: CallContext): MaybePromise<IdentityGetter> {
  const header = context.metadata('token') ?? context.metadata('authorization');
  if (header === undefined) {
    const certIdentity = certificateUser(service, context.caller);
    return certIdentity === undefined ? ANONYMOUS : () => certIdentity;
  }
  try {
    const found = service.auth.identify(parseBearerToken(header), { caller: context.caller });
    return found instanceof Promise ? found.then((identity) => () => identity, deferError) : () => found;
  } catch (error) {
    return deferError(error);
  }
}

/** Rejects if the caller may not send a large request (request_budget.ts). */
export async function admitCaller(service: Service, context: CallContext): Promise<void> {
  if (!service.auth.isEnforced()) return;
  const identity = (await identifyCaller(service, context))();
  await requireLogin(service, { identity, caller: context.caller, request: context.request });
}

/** Wraps a service so that its unary methods identify the caller before they run. */
export function withCallerIdentity({ name, methods }: ServiceTable, service: Service): ServiceTable {
  const wrapMethod = (method: Method): Method => {
    if (method.kind !== 'unary') return method;
    return {
      ...method,
      handle(request, context) {
        const getIdentity = identifyCaller(service, context);
        if (getIdentity instanceof Promise)
          return getIdentity.then((resolved) => {
            context.asker = resolved;
            return method.handle(request, context);
          });
        context.asker = getIdentity;
        return method.handle(request, context);
      },
    };
  };
  return { name, methods: methods.map(wrapMethod) };
}

const deferError =
  (error: unknown): IdentityGetter =>
  () => {
    throw error;
  };
