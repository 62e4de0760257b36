/** A node in this process, which replicas reach only through a proxy that a test can freeze. */

import { join } from 'node:path';
import { createStore } from '../../../src/client/store.ts';
import { EmbeddedChannel } from '../../../src/embedded/embedded_channel.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import {
  type ConfigInput,
  type EmbeddedStore,
  type OpenOptions,
  open,
  type Server,
  type Store,
  silentLogger,
  startServer,
  stringCodec,
} from '../../../src/index.ts';
import { freePort } from '../../support/free_ports.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { TcpProxy } from '../../support/tcp_proxy.ts';

export type TextStore = EmbeddedStore<string, string, string>;
export const SEQUENTIAL = { level: 'sequential' } as const;
export const READER = new URL('./reader_calls.js', import.meta.url);

export class Site {
  readonly directory = temporaryDirectory();
  readonly nodePath = join(this.directory, 'node');
  /** The default directory of a replica. */
  readonly path = join(this.directory, 'replica');
  proxy!: TcpProxy;
  /** The calls that the node has received. A request for a read index counts as `readIndex`. */
  readonly calls: string[] = [];
  address = '';
  server!: Server;
  /** Calls the node directly, with all permissions. */
  direct!: Store<string, string, Uint8Array>;
  readonly #replicas: TextStore[] = [];

  async start(config: ConfigInput = {}, path = this.nodePath): Promise<void> {
    this.proxy ??= await TcpProxy.start('');
    this.address = this.proxy.address;
    this.proxy.target = `127.0.0.1:${await freePort()}`;
    const server = {
      clientListen: this.proxy.target,
      peerListen: '127.0.0.1:0',
      clientAdvertise: this.address,
    };
    const begin = ({ operation, request }: { operation: string; request: unknown }): void => {
      const isReadIndex = operation === 'archiveLog' && (request as { waitMs: number }).waitMs === 0;
      this.calls.push(isReadIndex ? 'readIndex' : operation);
    };
    this.server = await startServer({
      path,
      logger: silentLogger,
      middleware: [{ begin }],
      config: { ...config, server },
    });
    await this.server.whenLed(10_000);
    const { limits } = parseConfig(config);
    const channel = new EmbeddedChannel(this.server.service, async () => undefined);
    const parts = { channel, limits, ports: realPorts(), maxSessionResults: 100 };
    this.direct = createStore(parts).withCodec(stringCodec);
  }

  async replica(options: OpenOptions = {}): Promise<TextStore> {
    const place = options.memory ? {} : { path: this.path };
    const all = { join: this.address, logger: silentLogger, strict: true, ...place, ...options };
    const store = await open({ ...all, keys: 'utf8', codec: stringCodec });
    this.#replicas.push(store);
    return store;
  }

  count(...operations: string[]): number {
    return this.calls.filter((one) => operations.includes(one)).length;
  }

  async stop(): Promise<void> {
    this.proxy.thaw();
    await Promise.all(this.#replicas.map((replica) => replica.close()));
    await this.direct.close();
    await this.server.stop();
    await this.proxy.close();
  }
}

export function scenario(title: string, run: (site: Site) => Promise<void>, config?: ConfigInput): void {
  test(title, async () => {
    const site = new Site();
    await site.start(config);
    await run(site).finally(() => site.stop());
  });
}
