/** A real node with a heap of 256 MiB, and the cost of the work that it does. */
import { serveArgs } from '../../../support/process_cluster.ts';
import { MAIN } from '../../../support/processes.ts';
import { sendHttp } from '../clients/http.ts';
import { LimitedNode } from '../limited_node.ts';
import type { Work } from './meter.ts';
import type { Addresses } from './protocols.ts';

const METER_FLAGS = ['--import', new URL('./meter.js', import.meta.url).href];

export interface NodeOptions {
  readonly data: string;
  readonly nats?: string;
  readonly memtableSize: string;
  /** For clients, peers and optionally the meter. A restart on other ports would take a revision. */
  readonly ports: readonly number[];
}

export class MeteredNode extends LimitedNode {
  readonly addresses: Addresses;
  readonly #meter: string;

  constructor({ data, nats = '', memtableSize, ports }: NodeOptions) {
    const [endpoint, peerListen, meter] = ports.map((port) => `127.0.0.1:${port}`) as [
      string,
      string,
      string,
    ];
    const args = serveArgs({ data, endpoint, peerListen }, { args: nats === '' ? [] : ['--nats', nats] });
    const env = {
      LIMITS_METER_PORT: String(ports[2]),
      // Collecting coverage would slow the node down severalfold.
      NODE_V8_COVERAGE: undefined,
      KVORUM_STORAGE_MEMTABLE_SIZE_BYTES: memtableSize,
      KVORUM_STORAGE_DURABILITY: 'os',
      KVORUM_NODE_REQUEST_TIMEOUT_MS: '10m',
      // Only the test compacts, so the model knows which revisions exist.
      KVORUM_NODE_HISTORY_REVISIONS: '0',
      KVORUM_NODE_HISTORY_BYTES: '100GiB',
    };
    super(args, { heapMib: 256, env, nodeFlags: ports.length > 2 ? METER_FLAGS : [], main: MAIN });
    this.addresses = { clients: endpoint, nats };
    this.#meter = meter;
  }

  /** Returns the work since the last call. */
  async takeWork(): Promise<Work> {
    return JSON.parse((await this.watchOver(sendHttp(this.#meter, '/'))).text);
  }

  async hasDroppedSlowClient(): Promise<boolean> {
    // The round trip lets the node's log arrive.
    await sendHttp(this.addresses.clients, '/livez');
    return `${this.command.stdout}${this.command.stderr}`.includes('disconnected a slow client');
  }

  /** Kills the node, and returns the lines in which it reported a failure of its own. */
  async kill(): Promise<string[]> {
    const { stdout, stderr } = await this.stop('SIGKILL');
    return `${stdout}\n${stderr}`.split('\n').filter((line) => /FATAL|"level":"(error|fatal)"/.test(line));
  }
}
