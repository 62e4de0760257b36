/**
 * Identifies the caller from a token in the call's metadata, or from the client certificate.
 *
 * Invariants:
 * - A unary call's token is verified once, before the method starts.
 * - A rejected token fails the call only when the method requests the identity, so errors have the same
 *   precedence as in etcd.
 * - Identification is synchronous unless a token needs verification.
 */
import type { MaybePromise } from '../../../../record.ts';
import { certificateUser } from '../../../../service/certificate_user.ts';
import type { Service } from '../../../../service/service.ts';
import { tokenIn } from '../../../bearer.ts';
import type { Asker, CallContext, Method, ServiceTable } from '../../method.ts';

const NOBODY: Asker = () => undefined;

export function askerOf(service: Service, context: CallContext): MaybePromise<Asker> {
  const header = context.metadata('token') ?? context.metadata('authorization');
  if (header === undefined) {
    const named = certificateUser(service, context.caller);
    return named === undefined ? NOBODY : () => named;
  }
  try {
    const found = service.auth.identify(tokenIn(header), { caller: context.caller });
    return found instanceof Promise ? found.then((identity) => () => identity, refusal) : () => found;
  } catch (error) {
    return refusal(error);
  }
}

/** Wraps a service so that its unary methods identify the caller before they run. */
export function withAskers({ name, methods }: ServiceTable, service: Service): ServiceTable {
  const withAsker = (method: Method): Method => {
    if (method.kind !== 'unary') return method;
    return {
      ...method,
      handle(request, context) {
        const asker = askerOf(service, context);
        if (asker instanceof Promise)
          return asker.then((known) => {
            context.asker = known;
            return method.handle(request, context);
          });
        context.asker = asker;
        return method.handle(request, context);
      },
    };
  };
  return { name, methods: methods.map(withAsker) };
}

const refusal =
  (error: unknown): Asker =>
  () => {
    throw error;
  };
