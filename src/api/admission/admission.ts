/**
 * Decides whether a listener accepts a new connection, so that no client can exhaust the node's memory or
 * descriptors. `admit` returns three accounts, which count the memory that the client makes the node hold
 * (docs/operations/deploy.md):
 *
 * | account    | counts                                            | file                  |
 * | ---------- | ------------------------------------------------- | --------------------- |
 * | `heap`     | the connection and its running calls              | connection_gate.ts    |
 * | `requests` | requests that are being read; large ones that run | request_budget.ts     |
 * | `answers`  | responses that are being built or are unread      | ../response_budget.ts |
 *
 * Outside these accounts, a connection may hold an HTTP request's head, and up to 64 KiB of unread responses
 * that are each below 1.5 KiB. A NATS client that vanishes keeps what it holds until `server.idleTimeoutMs`.
 * Thousands of callers that repeat refused uploads at once can delay a write by tens of seconds.
 */
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import type { Limits, ListenerConfig } from '../../foundation/settings/config.ts';
import type { ByteStream, Listen } from '../../foundation/streams/byte_stream.ts';
import type { Service } from '../../service/service.ts';
import { type ConnectionBudget, ResponseBudget } from '../response_budget.ts';
import { type AddressCounts, type ClientHeap, ConnectionGate, type GateOptions } from './connection_gate.ts';
import type { RefusalEncoder } from './refusal.ts';
import { type LogRejection, RejectionLog } from './rejection_log.ts';
import { RequestBudget } from './request_budget.ts';

const HANDSHAKE_TIMEOUT_MS = 5_000;
const CLOSE_TIMEOUT_MS = 5_000;
const MAX_SWEEP_MS = 1_000;
/** A listener that is given no `requests` budget makes one for this many requests of the greatest size. */
const OWN_REQUESTS = 8;

interface AdmissionOptions {
  readonly config: GateOptions['config'] & Pick<ListenerConfig, 'maxQueuedBytes' | 'idleTimeoutMs'>;
  readonly ports: Ports;
  readonly log?: LogRejection | undefined;
  /**
   * A node passes the same four objects to all its listeners, so that the limits hold for their sum. By
   * default a listener creates its own.
   */
  readonly addresses?: AddressCounts | undefined;
  readonly rejections?: RejectionLog | undefined;
  readonly answers?: ResponseBudget | undefined;
  readonly requests?: RequestBudget | undefined;
  /** A connection that has not begun its protocol within this time is closed. */
  readonly handshakeTimeoutMs?: number | undefined;
  /** How long `close` lets running requests finish. */
  readonly closeTimeoutMs?: number | undefined;
}

/** For a listener that serves only probes or the console. */
export const SMALL_PORT_LIMITS: AdmissionOptions['config'] = {
  maxConnections: 256,
  maxConnectionsPerAddress: 256,
  maxQueuedBytes: 16 * 1024 * 1024,
  idleTimeoutMs: 60_000,
};

export interface ApiOptions extends AdmissionOptions {
  readonly service: Service;
  readonly config: ListenerConfig;
  readonly limits: Limits;
  /** Default: listen on TCP. */
  readonly listen?: Listen | undefined;
}

/** The accounts of one connection. Closing the connection releases what it holds in `heap` and `answers`. */
export interface AdmittedClient {
  readonly heap: ClientHeap;
  readonly requests: RequestBudget;
  readonly answers: ConnectionBudget;
  readonly rejections: RejectionLog;
  /** Called if the client reads nothing while others wait for its memory. Default: close the connection. */
  onStuck: (reason: string) => void;
}

export class Admission {
  readonly rejections: RejectionLog;
  readonly handshakeTimeoutMs: number;
  readonly closeTimeoutMs: number;
  readonly #options: AdmissionOptions;
  readonly #gate: ConnectionGate;
  readonly #answers: ResponseBudget;
  readonly #requests: RequestBudget;

  constructor(options: AdmissionOptions, maxRequestBytes: number, encodeRefusal?: RefusalEncoder) {
    const { config, ports, log, addresses, rejections = new RejectionLog(ports, log) } = options;
    this.#options = options;
    this.rejections = rejections;
    this.#gate = new ConnectionGate({ config, ports, addresses, rejections, encodeRefusal });
    this.#answers = options.answers ?? new ResponseBudget({ ports, log, limitBytes: config.maxQueuedBytes });
    this.#requests =
      options.requests ?? new RequestBudget({ limitBytes: OWN_REQUESTS * maxRequestBytes }, ports.timers);
    this.handshakeTimeoutMs = options.handshakeTimeoutMs ?? HANDSHAKE_TIMEOUT_MS;
    this.closeTimeoutMs = options.closeTimeoutMs ?? CLOSE_TIMEOUT_MS;
  }

  /** Returns undefined if the connection exceeds a limit. The gate then logs that, and closes it. */
  admit(stream: ByteStream): AdmittedClient | undefined {
    const heap = this.#gate.admit(stream);
    if (heap === undefined) return undefined;
    const answers = this.#answers.connect(stream.remoteAddress, (reason) => client.onStuck(reason), stream);
    const client: AdmittedClient = {
      heap,
      answers,
      requests: this.#requests,
      rejections: this.rejections,
      onStuck: () => void stream.destroy(),
    };
    stream.on('close', () => answers.close());
    return client;
  }

  /** Starts the one timer that checks all of a listener's connections, at least once a second. */
  sweep(check?: () => void): TimerHandle {
    const { config, ports } = this.#options;
    const sweepMs = Math.min(MAX_SWEEP_MS, config.idleTimeoutMs / 4, this.handshakeTimeoutMs / 2);
    return ports.timers.every(Math.max(1, sweepMs), () => {
      this.#gate.shed();
      check?.();
    });
  }

  /** Closes the connections that are being refused. */
  close(): void {
    this.#gate.close();
  }
}
