/**
 * The requests of one HTTP/1.1 connection that wait behind an earlier response. Node neither bounds them nor
 * tells them that their connection has closed. It also parses all that a socket has, which may be thousands
 * of requests, and builds kilobytes of objects for each. So a connection that pipelines has its input passed
 * to Node's parser in slices, and only while its requests can start.
 *
 * Invariant: requests start in the order of their arrival.
 */
import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Ports, Timers } from '../../foundation/ports.ts';
import type { ClientHeap } from '../admission/connection_gate.ts';
import { PacedRequests } from '../admission/request_pace.ts';
import { overloadedProblem, PIPELINE_FULL } from './request_limits.ts';

const MAX_WAITING = 4_096;
/** A refusal holds memory too, until it is sent. A slice has fewer requests than this. */
const MAX_REFUSED = 128;
/** What Node's request and response take while the response waits for the earlier ones. */
const PIPELINED_BYTES = 4 * 1024;
/** A slice goes on to the next end of a head, so a large body is not cut. */
const SLICE_BYTES = 1024;
const END_OF_HEAD = Buffer.from('\r\n\r\n');
/** A connection whose first bytes exceed this may pipeline from its start. */
const LONG_START_BYTES = 4 * 1024;

export class PipelinedRequests {
  readonly #socket: Socket;
  readonly #heap: ClientHeap;
  readonly #timers: Timers;
  /** Starts and cancellations. */
  readonly #steps: PacedRequests;
  readonly #waiting = new Set<ServerResponse>();
  readonly #parse: (chunk: Buffer) => void;
  #refusedCount = 0;
  #isSliced = false;
  #isPaused = false;
  #closed = false;

  /** REQUIRES: Node's server has just taken the socket, so its listener is the last. */
  constructor(socket: Socket, heap: ClientHeap, ports: Ports) {
    this.#socket = socket;
    this.#heap = heap;
    this.#timers = ports.timers;
    this.#steps = new PacedRequests(ports);
    this.#parse = socket.listeners('data').at(-1) as (chunk: Buffer) => void;
    if (socket.readableLength > LONG_START_BYTES) this.#sliceInput();
    socket.on('close', () => {
      this.#closed = true;
      for (const response of this.#waiting) this.#steps.add(() => response.emit('close'));
    });
  }

  /** Counts a request behind an earlier one. Returns the body of its refusal if there is no room. */
  add(response: ServerResponse): string | undefined {
    this.#sliceInput();
    response.on('socket', () => {
      if (!this.#waiting.delete(response)) this.#refusedCount--;
      this.#resumeInput();
    });
    const heap = this.#heap;
    if (heap.isFull || this.#waiting.size >= MAX_WAITING) {
      if (++this.#refusedCount > MAX_REFUSED) this.#socket.destroy();
      const { refusal } = heap;
      return refusal === undefined ? PIPELINE_FULL : overloadedProblem(refusal);
    }
    this.#waiting.add(response);
    const { rawHeaders, url = '' } = response.req;
    const heldBytes = rawHeaders.reduce((sum, { length }) => sum + length, PIPELINED_BYTES + url.length);
    heap.beginCall(heldBytes);
    response.once('close', () => heap.endCall(heldBytes));
    return undefined;
  }

  /** @param bodyBytes The size of a small body, which has no reservation. It is charged while it waits. */
  start(run: () => void, bodyBytes: number): void {
    this.#heap.add(bodyBytes);
    this.#steps.add(() => {
      this.#heap.add(-bodyBytes);
      if (!this.#closed) run();
      this.#resumeInput();
    }, bodyBytes);
  }

  /** Without a further listener for data, Node's parser reads the socket directly, which is faster. */
  #sliceInput(): void {
    if (this.#isSliced) return;
    this.#isSliced = true;
    const socket = this.#socket;
    socket.on('data', (chunk: Buffer) => {
      const found = chunk.indexOf(END_OF_HEAD, SLICE_BYTES);
      const sliceBytes = found < 0 ? chunk.length : found + END_OF_HEAD.length;
      const at = this.#mayParse ? sliceBytes : 0;
      if (at > 0) this.#parse(chunk.subarray(0, at));
      if (at === chunk.length) return;
      this.#isPaused = true;
      socket.pause();
      socket.unshift(chunk.subarray(at));
      // The requests of this slice ask to start only when Node has delivered their bodies.
      this.#timers.soon(() => this.#resumeInput());
    });
    socket.off('data', this.#parse);
  }

  get #mayParse(): boolean {
    if (this.#steps.waitingCount > 0 || this.#refusedCount > 0 || this.#socket.destroyed) return false;
    // Node pauses a socket with unread responses, and its parser then asserts that no data follows.
    return Reflect.get(this.#socket, '_paused') !== true;
  }

  #resumeInput(): void {
    if (!this.#isPaused || !this.#mayParse) return;
    this.#isPaused = false;
    this.#socket.resume();
  }
}
