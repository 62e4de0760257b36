/** Assembles all services and methods of the etcd API. */
import type { Ports } from '../../../foundation/ports.ts';
import type { Method, ServiceTable } from '../method.ts';
import { authService } from './auth_methods.ts';
import { clusterService } from './cluster_methods.ts';
import type { EtcdContext } from './etcd_context.ts';
import { withCallerIdentity } from './etcd_context.ts';
import { healthService } from './health_methods.ts';
import { kvService } from './kv_methods.ts';
import { leaseService } from './lease_methods.ts';
import { electionService, lockService } from './lock_methods.ts';
import { maintenanceService } from './maintenance_methods.ts';
import { reflectionServices } from './reflection_methods.ts';
import { retryingService } from './retry_without_leader.ts';
import { watchService } from './watch_methods.ts';

export function etcdServices(context: EtcdContext, ports: Ports): ServiceTable[] {
  const identified = (service: ServiceTable): ServiceTable => withCallerIdentity(service, context.service);
  const services: ServiceTable[] = [
    retryingService(identified(kvService(context, ports)), ports),
    watchService(context, ports),
    retryingService(identified(leaseService(context, ports)), ports),
    retryingService(identified(clusterService(context)), ports),
    retryingService(identified(maintenanceService(context, ports)), ports),
    retryingService(identified(authService(context)), ports),
    retryingService(identified(lockService(context, ports)), ports),
    retryingService(identified(electionService(context, ports)), ports),
  ];
  services.push(
    healthService(context.service, ports, (name) => services.some((service) => service.name === name)),
  );
  services.push(...reflectionServices(services));
  return services;
}

/** Returns all methods by gRPC path. */
export function etcdMethods(context: EtcdContext, ports: Ports): ReadonlyMap<string, Method> {
  return new Map(
    etcdServices(context, ports).flatMap(({ name, methods }) =>
      methods.map((method) => [`/${name}/${method.name}`, method] as const),
    ),
  );
}
