/**
 * Who makes a call: its metadata hold a token, or the client's certificate names the user.
 *
 * Invariants: the token of a unary call is looked at once, before the method begins; a token that is refused fails the call where the method asks who calls, after what etcd refuses before; where no
 * token has to be checked nothing waits.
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

/** A service whose unary methods find out who calls before they begin. */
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
