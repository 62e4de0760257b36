/** A TCP connection for bytes that no library would send. It keeps what comes back as Latin-1 text. */
import { connect, type Socket } from 'node:net';

export class RawConnection {
  readonly socket: Socket;
  received = '';

  constructor(address: string, keptBytes = Number.POSITIVE_INFINITY) {
    const [host, port] = address.split(':') as [string, string];
    this.socket = connect({ host, port: Number(port), noDelay: true });
    this.socket.on('data', (chunk) => {
      if (this.received.length < keptBytes) this.received += chunk.toString('latin1');
    });
    // The node resets a connection whose bytes it no longer reads.
    this.socket.on('error', () => undefined);
  }

  /** Resolves when what was received matches `until`, when the socket closes, or after `waitMs`. */
  settled(waitMs: number, until?: RegExp): Promise<void> {
    const isDone = (): boolean => until?.test(this.received) === true;
    return new Promise((resolve) => {
      if (this.socket.destroyed || isDone()) return resolve();
      const timer = setTimeout(resolve, waitMs);
      const finish = (): void => {
        clearTimeout(timer);
        resolve();
      };
      this.socket.on('close', finish).on('data', () => isDone() && finish());
    });
  }
}
