/** What a directory's socket (directory_socket.ts) needs of the operating system. */
import type { Server, Socket } from 'node:net';

export const SOCKET_FILE = 'shared.sock';

export interface BoundSocket {
  /** Changes `lastHeartbeatMs`. If that fails, the guests time out and report it. */
  touch(now: Date): void;
  /** Returns false, and does nothing, if the directory was replaced and has another holder's socket. */
  remove(): boolean;
}

/** Each function takes the path of the data directory. */
export interface SocketKind {
  /**
   * Replaces any socket that a killed process has left. Calls `prepare` before guests can find the new one.
   * REQUIRES: this process holds the directory lock.
   */
  readonly bind: (server: Server, path: string, prepare: () => void) => Promise<BoundSocket>;
  /** The connection does not keep the process alive. */
  readonly dial: (path: string) => Socket;
  /** Whether a process listens, even if it is paused. */
  readonly isServed: (path: string) => Promise<boolean>;
  /** Returns a value that changes while a holder of the lock is starting its node. */
  readonly lastHeartbeatMs: (path: string) => number | undefined;
}

export function listenAt(server: Server, address: string): Promise<void> {
  return new Promise((resolve, reject) => {
    // `exclusive`: the primary process of node:cluster would otherwise hold the socket.
    server.once('error', reject).listen({ path: address, exclusive: true }, resolve);
  });
}
