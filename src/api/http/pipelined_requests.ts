/**
 * The requests of one HTTP/1.1 connection that wait behind an earlier response. Node neither bounds them nor
 * tells them that their connection has closed, and it would start thousands in one turn of the event loop.
 *
 * Invariant: requests start in the order of their arrival.
 */
import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Timers } from '../../ports.ts';

const MAX_WAITING = 4_096;
const STARTS_PER_TURN = 256;

export class PipelinedRequests {
  readonly #timers: Timers;
  readonly #waiting = new Set<ServerResponse>();
  #unstarted: (() => void)[] = [];

  constructor(socket: Socket, timers: Timers) {
    this.#timers = timers;
    socket.on('close', () => {
      this.#unstarted = [];
      for (const response of this.#waiting) response.emit('close');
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
    if (this.#unstarted.length === 0 && this.#waiting.size < STARTS_PER_TURN) run();
    else if (this.#unstarted.push(run) === 1) this.#timers.afterIo(() => this.#startSome());
  }

  #startSome(): void {
    const some = this.#unstarted.splice(0, STARTS_PER_TURN);
    if (this.#unstarted.length > 0) this.#timers.afterIo(() => this.#startSome());
    for (const run of some) run();
  }
}
