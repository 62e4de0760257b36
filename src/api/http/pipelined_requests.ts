/**
 * The requests of one HTTP/1.1 connection that wait behind an earlier response. Node neither bounds them nor
 * tells them that their connection has closed, and it would start thousands in one turn of the event loop.
 *
 * Invariant: requests start in the order of their arrival.
 */
import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Ports } from '../../foundation/ports.ts';
import { TurnShare } from '../../foundation/turn_share.ts';

const MAX_WAITING = 4_096;
const STARTS_PER_TURN = 256;

export class PipelinedRequests {
  readonly #turns: TurnShare;
  readonly #waiting = new Set<ServerResponse>();
  #closed = false;

  constructor(socket: Socket, ports: Ports) {
    this.#turns = new TurnShare(ports, STARTS_PER_TURN);
    socket.on('close', () => {
      this.#closed = true;
      for (const response of this.#waiting) void this.#turns.run(() => response.emit('close'));
    });
  }

  /** Returns false if too many wait. */
  add(response: ServerResponse): boolean {
    if (this.#waiting.size >= MAX_WAITING) return false;
    this.#waiting.add(response);
    response.on('socket', () => this.#waiting.delete(response));
    return true;
  }

  start(run: () => void): void {
    void this.#turns.run(() => this.#closed || run());
  }
}
