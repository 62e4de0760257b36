/**
 * Runs the transport conformance suite on the NATS connector with a simulated broker. Virtual time advances
 * while the suite waits.
 */
import type { SimProcess } from '../../src/sim/core/sim_process.ts';
import { NatsConnector } from '../../transports/nats.ts';
import { StreamTransport } from '../../transports/stream_transport.ts';
import { BrokerLab } from '../sim/broker_lab.ts';
import { test } from '../support/suite.ts';
import { sleep } from '../support/waiting.ts';
import { transportConformance } from './conformance.ts';
import { FAST_RETRY_OPTIONS } from './tcp_lab.ts';

const LIMITS = { maxPayloadBytes: 64 * 1024, maxPendingBytes: 64 * 1024 * 1024 };

transportConformance(test, async (options) => {
  const lab = new BrokerLab(1);
  const broker = lab.broker(LIMITS);
  const processes = new Map<number, SimProcess>();
  const names = new Map<number, string>();
  const created: StreamTransport[] = [];
  let isOpen = true;
  const passTime = async (): Promise<void> => {
    while (isOpen) {
      await lab.scheduler.drive(() => lab.sleep(1));
      await sleep(0);
    }
  };
  const passing = passTime();
  return {
    create(id) {
      const process = lab.process(`node-${id}`);
      processes.set(id, process);
      const { ports } = process;
      const name = names.get(id) ?? `node-${id}`;
      const ways = [new NatsConnector({ bus: broker.bus(process), cluster: 'test', name, ports })];
      const transport = new StreamTransport({
        ...FAST_RETRY_OPTIONS,
        ...options,
        id,
        ports,
        connectors: ways,
      });
      created.push(transport);
      return transport;
    },
    addressOf: async (_id, started) => started,
    move: (id) => void names.set(id, `moved-${id}`),
    stall: (id) => processes.get(id)?.pause(),
    resume: (id) => processes.get(id)?.resume(),
    async close() {
      await Promise.all(created.map((transport) => transport.close()));
      isOpen = false;
      await passing;
    },
  };
});

test.run();
