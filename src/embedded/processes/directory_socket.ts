/**
 * The socket of a data directory, through which the process that holds the lock serves other processes. It is
 * a Unix socket (unix_socket.ts), or a named pipe on Windows (named_pipe.ts).
 *
 * Invariants:
 * - Only the holder of the directory lock creates or removes the socket.
 * - No other user can send a request at any moment.
 * - Until its node has started, the holder touches the socket every second, so that guests keep waiting.
 * - Neither the socket nor a connection keeps a process alive.
 */

import { existsSync, writeFileSync } from 'node:fs';
import { createServer, type Server, type Socket } from 'node:net';
import { join } from 'node:path';
import type { TimerHandle } from '../../foundation/ports.ts';
import { unrefPorts } from '../../foundation/real_ports.ts';
import type { Listen, ListenEvents } from '../../foundation/streams/byte_stream.ts';
import { removeWhenFreeSync } from '../../storage/disk/node_retries.ts';
import { namedPipe } from './named_pipe.ts';
import { type BoundSocket, SOCKET_FILE } from './socket_kind.ts';
import { unixSocket } from './unix_socket.ts';

/** Exists while the socket is a server's. */
const SERVER_MARK = 'shared.server';
/** Connections that wait for a node to start. */
const MAX_WAITING = 1_024;
const HEARTBEAT_MS = 1_000;

const kind = process.platform === 'win32' ? namedPipe : unixSocket;
export const { dial: dialDirectory, isServed, lastHeartbeatMs } = kind;

export const belongsToServer = (path: string): boolean => existsSync(join(path, SERVER_MARK));

export class DirectorySocket {
  readonly #path: string;
  readonly #server: Server;
  readonly #connections = new Set<Socket>();
  /** Accepted before the node has started or after it began to stop. */
  readonly #waiting = new Set<Socket>();
  #events: ListenEvents | undefined;
  #bound: BoundSocket | undefined;
  #heartbeat: TimerHandle | undefined;

  private constructor(path: string) {
    this.#path = path;
    this.#server = createServer((socket) => this.#accept(socket)).unref();
    this.#server.on('error', (error) => this.#events?.failed(error));
  }

  /** Replaces any socket that a killed process has left. REQUIRES: this process holds the directory lock. */
  static async bind(path: string, holder: 'server' | 'program'): Promise<DirectorySocket> {
    const socket = new DirectorySocket(path);
    try {
      const bound = await kind.bind(socket.#server, path, () => {
        if (holder === 'server') writeFileSync(join(path, SERVER_MARK), '', { mode: 0o600 });
        else removeWhenFreeSync(join(path, SERVER_MARK));
      });
      const { clock, timers } = unrefPorts();
      socket.#bound = bound;
      socket.#heartbeat = timers.every(HEARTBEAT_MS, () => bound.touch(new Date(clock.wallMs())));
      return socket;
    } catch (error) {
      socket.#server.close();
      throw error;
    }
  }

  /** Passes connections to a listener of the client protocol. */
  readonly listen: Listen = async (_address, events) => {
    this.#events = events;
    this.#heartbeat?.cancel();
    for (const socket of this.#waiting) events.accept(socket);
    this.#waiting.clear();
    const close = async (): Promise<void> => {
      this.#events = undefined;
    };
    return { address: SOCKET_FILE, close };
  };

  /** Stops reading requests until the returned function is called. */
  pause(): () => void {
    const paused = [...this.#connections].filter((one) => !one.isPaused() && !this.#waiting.has(one));
    for (const socket of paused) socket.pause();
    return () => {
      for (const socket of paused) socket.resume();
    };
  }

  /** Does nothing if the directory was replaced, and the socket there is another holder's. */
  remove(): void {
    this.#heartbeat?.cancel();
    if (this.#bound?.remove()) removeWhenFreeSync(join(this.#path, SERVER_MARK));
    this.#bound = undefined;
  }

  close(): void {
    this.#heartbeat?.cancel();
    this.#server.close();
    for (const socket of this.#connections) socket.destroy();
  }

  #accept(socket: Socket): void {
    this.#connections.add(socket.unref());
    socket.on('error', () => socket.destroy());
    socket.on('close', () => {
      this.#connections.delete(socket);
      this.#waiting.delete(socket);
    });
    if (this.#events !== undefined) this.#events.accept(socket);
    else if (this.#waiting.size < MAX_WAITING) this.#waiting.add(socket);
    else socket.destroy();
  }
}
