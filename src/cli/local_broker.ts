/**
 * Runs the NATS server for `kvorum local --transport nats` as a child process, and restarts it if it dies.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { withFreePort } from '../../transports/server_addresses.ts';
import { KvError } from '../foundation/errors.ts';
import { isFree } from './free_address.ts';
import { note } from './terminal/output.ts';

const NATS_ADDRESS = '127.0.0.1:4222';
const RESTART_PAUSE_MS = 1_000;
/** Searched in addition to PATH, because Debian installs servers there. */
const EXTRA_SEARCH_PATHS = ['/usr/local/sbin', '/usr/sbin'];

/**
 * A shell wrapper that kills the server when the pipe on descriptor 3 closes, so it never outlives its
 * parent.
 */
const EXIT_WITH_PARENT_SCRIPT = '{ read _; kill $$; } <&3 3<&- & exec "$@" 3<&-';

export class LocalBroker {
  /** HOST:PORT. Uses the default NATS port if it is free. */
  address = '';
  readonly #binary: string;
  #child: ChildProcess | undefined;
  #stopped = false;

  /** @throws KvError UNSUPPORTED if nats-server is not installed */
  constructor() {
    const directories = [...(process.env['PATH'] ?? '').split(delimiter), ...EXTRA_SEARCH_PATHS];
    const found = directories.map((directory) => join(directory, 'nats-server')).find(existsSync);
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
    const child = spawn(
      '/bin/sh',
      ['-c', EXIT_WITH_PARENT_SCRIPT, 'sh', this.#binary, '-a', host, '-p', port],
      {
        stdio: ['ignore', 'ignore', 'ignore', 'pipe'],
        // Shield the server from Ctrl-C, because the stopping nodes need it to transfer leadership.
        detached: true,
      },
    );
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
