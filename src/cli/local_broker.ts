/** The NATS server of `kvorum local --transport nats`: a child process, started again when it dies. */
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { withFreePort } from '../../transports/server_addresses.ts';
import { KvError } from '../errors.ts';
import { isFree } from './free_address.ts';
import { note } from './terminal/output.ts';

const NATS_ADDRESS = '127.0.0.1:4222';
const RESTART_PAUSE_MS = 1_000;
/** Where Debian puts servers, beside the places of the PATH. */
const MORE_PLACES = ['/usr/local/sbin', '/usr/sbin'];

/** Ends the server when the other end of descriptor 3 is gone: it must not outlive the process that started it, however that ends. */
const WHILE_HEARD = '{ read _; kill $$; } <&3 3<&- & exec "$@" 3<&-';

export class LocalBroker {
  /** HOST:PORT; the server's usual one where that is free. */
  address = '';
  readonly #binary: string;
  #child: ChildProcess | undefined;
  #stopped = false;

  /** @throws KvError UNSUPPORTED without a NATS server on this machine */
  constructor() {
    const places = [...(process.env['PATH'] ?? '').split(delimiter), ...MORE_PLACES];
    const found = places.map((place) => join(place, 'nats-server')).find(existsSync);
    if (found === undefined)
      throw new KvError(
        'UNSUPPORTED',
        'nats-server is not installed; on Debian: apt-get install nats-server, elsewhere: https://nats.io/download',
      );
    this.#binary = found;
  }

  get pid(): number | undefined {
    return this.#child?.pid;
  }

  async start(): Promise<void> {
    this.address = (await isFree(NATS_ADDRESS)) ? NATS_ADDRESS : await withFreePort('127.0.0.1:0');
    this.#spawn();
  }

  stop(): void {
    this.#stopped = true;
    this.#child?.kill('SIGTERM');
  }

  #spawn(): void {
    if (this.#stopped) return;
    const [host, port] = this.address.split(':') as [string, string];
    const child = spawn('/bin/sh', ['-c', WHILE_HEARD, 'sh', this.#binary, '-a', host, '-p', port], {
      stdio: ['ignore', 'ignore', 'ignore', 'pipe'],
      // Ctrl-C is for the nodes, which need the server to hand leadership over.
      detached: true,
    });
    this.#child = child;
    child.on('error', (error) => note(`the NATS server does not start: ${error.message}`));
    child.on('exit', () => {
      child.stdio[3]?.destroy();
      if (this.#stopped) return;
      note(`the NATS server (pid ${child.pid}) has ended; it is started again`);
      setTimeout(() => this.#spawn(), RESTART_PAUSE_MS);
    });
  }
}
