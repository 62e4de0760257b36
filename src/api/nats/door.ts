/**
 * The door that serves clients through a NATS server. docs/formats/nats_protocol.md specifies its protocol.
 */
import type { Bus } from '../../foundation/nats/bus.ts';
import { subjectsOf } from '../../foundation/nats/subjects.ts';
import type { ClientTraffic } from '../client_traffic.ts';
import type { ResponseBudget } from '../response_budget.ts';
import { startTcpDoor, type TcpDoorOptions } from '../tcp/door.ts';
import { Calls } from './calls.ts';
import { ClientStreams } from './client_streams.ts';
import { Discovery } from './discovery.ts';
import { Readiness } from './readiness.ts';

export interface NatsDoorOptions extends Omit<TcpDoorOptions, 'listen'> {
  readonly answers: ResponseBudget;
  readonly bus: Bus;
  readonly traffic?: ClientTraffic | undefined;
  /** The cluster name used in NATS subjects. */
  readonly cluster: string;
}

export interface NatsDoor {
  close(): Promise<void>;
}

export async function startNatsDoor(options: NatsDoorOptions): Promise<NatsDoor> {
  const { bus, cluster, service, ports } = options;
  const subjects = subjectsOf(cluster);
  const streams = new ClientStreams(bus, subjects, service.summary().nodeId, ports);
  const listen = options.traffic?.wrapListen('nats', streams.listen) ?? streams.listen;
  const protocol = await startTcpDoor({ ...options, door: 'nats', listen });
  const calls = new Calls({ ...options, subjects });
  const { endpoints } = calls;
  const discovery = new Discovery({ bus, cluster, service, clock: ports.clock, endpoints });
  const readiness = new Readiness(service, ports, (ready) => {
    streams.setReady(ready);
    calls.setReady(ready);
  });
  return {
    async close() {
      readiness.stop();
      discovery.close();
      await Promise.all([protocol.close(), calls.close()]);
      streams.close();
    },
  };
}
