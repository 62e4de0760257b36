/**
 * Code shared by etcd's Lock and Election services: creating a `Contender` (api/contender.ts) and mapping its
 * errors.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { Ports } from '../../../foundation/ports.ts';
import type { Service } from '../../../service/service.ts';
import { Contender } from '../../contender.ts';
import type { CallContext } from '../method.ts';
import { CODE, GrpcError } from '../status.ts';
import { callOptionsOf } from './context/etcd_context.ts';

export function contenderOf(service: Service, ports: Ports, call: CallContext): Contender {
  return new Contender(service, ports, callOptionsOf(service, call), call);
}

/**
 * Maps LEASE_EXPIRED to etcd's message with status UNKNOWN, because etcd has no gRPC code for it. Returns
 * other errors unchanged.
 */
export function recipeError(error: unknown, expiredMessage: string): unknown {
  if (error instanceof KvError && error.code === 'LEASE_EXPIRED')
    return new GrpcError(CODE.UNKNOWN, expiredMessage);
  return error;
}
