/** What the services Lock and Election of etcd share: whoever contends (api/contender.ts), and the loss of a place in etcd's words. */
import { KvError } from '../../../errors.ts';
import type { Ports } from '../../../ports.ts';
import type { Service } from '../../../service/service.ts';
import { Contender } from '../../contender.ts';
import type { CallContext } from '../method.ts';
import { CODE, GrpcError } from '../status.ts';
import { callOptionsOf } from './context/etcd_context.ts';

export function contenderOf(service: Service, ports: Ports, call: CallContext): Contender {
  return new Contender(service, ports, callOptionsOf(service, call), call);
}

/** The loss of a place in etcd's words, which are no status of gRPC there. Any other error as it is. */
export function recipeError(error: unknown, words: string): unknown {
  if (error instanceof KvError && error.code === 'LEASE_EXPIRED') return new GrpcError(CODE.UNKNOWN, words);
  return error;
}
