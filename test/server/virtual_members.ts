/** Founders in memory, with recorded logs, for tests in virtual time. */
import type { Listen } from '../../src/foundation/streams/byte_stream.ts';
import { type RunningServer, type Server, startServerOn } from '../../src/server/start_server.ts';
import type { Middleware } from '../../src/service/pipeline.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { memoryNetwork } from '../../transports/memory_streams.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';
import { testPorts } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';

const listen: Listen = async (address) => ({ address, close: async () => undefined });

export class VirtualMembers {
  readonly network = memoryNetwork();
  readonly ids: readonly number[];
  /** The operations that have passed the middleware of any member. */
  readonly operations: string[] = [];
  readonly #disks = new Map<number, MemoryDisk>();
  readonly #loggers = new Map<number, RecordedLogger>();
  readonly #running = new Map<number, RunningServer>();

  constructor(count: number) {
    this.ids = Array.from({ length: count }, (_, at) => at + 1);
    for (const id of this.ids) {
      this.wipe(id);
      this.#loggers.set(id, new RecordedLogger());
    }
  }

  async start(...ids: number[]): Promise<void> {
    const members = this.ids.map((id) => ({
      id,
      peerAddress: this.network.transport(String(id)).address,
      clientAddress: `node-${id}.invalid:7400`,
    }));
    const counter: Middleware = { begin: ({ operation }) => void this.operations.push(operation) };
    for (const id of ids) {
      const clientListen = members[id - 1]!.clientAddress;
      const options = {
        path: '/node',
        config: { server: { clientListen, peerListen: 'none', insecure: 'yes' } as const },
        logger: this.#loggers.get(id)!,
        founders: { id, members },
        transport: this.network.transport(String(id)),
        middleware: [counter],
      };
      const machine = { ports: testPorts, disk: this.#disks.get(id)!, listen };
      this.#running.set(id, await startServerOn(machine, options));
    }
  }

  /** Starts all members, and makes node 1 the leader. */
  async found(): Promise<void> {
    await this.start(...this.ids);
    await Promise.all(this.ids.map((id) => this.server(id).whenLed()));
    await this.server(1).service.moveLeader(1);
    await until(() => this.ids.every((id) => this.server(id).service.summary().leader === 1));
  }

  server(id: number): Server {
    return this.#running.get(id)!.server;
  }

  /** Makes a member reject all calls and votes, while its connections stay open. */
  fail(id: number): void {
    this.#running.get(id)!.node.parts.replication.readyLoop.fail(new Error('a planted failure'));
  }

  wipe(id: number): void {
    this.#disks.set(id, new MemoryDisk());
  }

  async kill(...ids: number[]): Promise<void> {
    await Promise.all(ids.map((id) => this.#running.get(id)?.kill()));
  }

  /** The lines that a member without a logger would have emitted as process warnings, after their codes. */
  warningsOf(id: number): string[] {
    return this.#loggers
      .get(id)!
      .lines.flatMap(({ message, facts }) => (facts?.['warning'] ? `${facts['warning']} ${message}` : []));
  }

  async listedBy(id: number): Promise<number[]> {
    return (await this.server(id).members()).map((member) => member.id);
  }
}

export function scenario(
  title: string,
  count: number,
  run: (members: VirtualMembers) => Promise<void>,
): void {
  test(title, async () => {
    const members = new VirtualMembers(count);
    await run(members).finally(() => members.kill(...members.ids));
  });
}
