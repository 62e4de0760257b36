/**
 * The TCP listener's server: it accepts and limits connections, checks their liveness and shuts down
 * gracefully. connection.ts handles each connection.
 *
 * Invariants:
 * - A connection over a limit gets an ERROR and is closed without its input being parsed.
 * - A single timer checks all connections and announces membership changes within a second.
 * - `close` stops accepting, sends GOAWAY, waits a bounded time for running requests, and leaves no socket
 *   open.
 */

import type { KvError } from '../../foundation/errors.ts';
import type { TimerHandle } from '../../foundation/ports.ts';
import type { ByteStream, StreamListener } from '../../foundation/streams/byte_stream.ts';
import { listenTcp } from '../../foundation/streams/net_streams.ts';
import type { ApiName, RemoteEnd } from '../../service/caller.ts';
import type { Identity } from '../../service/identity.ts';
import { Admission, type AdmittedClient, type ApiOptions } from '../admission/admission.ts';
import { REFUSED_TIMEOUT_MS, sendRefusal } from '../admission/refusal.ts';
import { CERTIFICATES_CHANGED, hasClientCertificate, ReconnectQueue } from '../reconnect_queue.ts';
import { type ConnectionContext, ListenerConnection } from './connection.ts';

/** A client that is asked to reconnect has this long to close its connection itself. */
const LINGER_MS = 1_000;

export interface TcpListenerOptions extends ApiOptions {
  /** The API name that calls are attributed to. Default: kvorum. */
  readonly door?: ApiName | undefined;
  /** Advertises that clients may send a trace context with their requests. */
  readonly traces?: boolean | undefined;
  /** Who a client is until it logs in. Default: the user of its certificate, or nobody. */
  readonly identity?: Identity | undefined;
  /** For an embedded node, which otherwise logs each write by itself (`CallOptions.moreFollow`). */
  readonly batchesWrites?: boolean | undefined;
  /** True for a data directory's socket, which only the owner of the files can reach. */
  readonly isInDirectory?: boolean | undefined;
  /** Returns a promise for a client that has to wait, which resolves with an error if it is refused. */
  readonly refusalOf?: ((remote: RemoteEnd) => Promise<KvError | undefined> | undefined) | undefined;
}

export interface TcpListener {
  /** The bound HOST:PORT, with the actual port if port 0 was requested. */
  readonly address: string;
  connections(): number;
  /** Asks clients that presented a certificate to reconnect, so that it is verified again. */
  recheckCertificates(): void;
  /** Ends the streams of these clients, and asks them to disconnect. Running calls complete. */
  dismiss(isAffected: (remote: RemoteEnd) => boolean, reason: string): void;
  close(): Promise<void>;
}

/**
 * Listens on `config.clientListen` and serves clients until closed.
 * @throws KvError UNAVAILABLE when it cannot listen there.
 */
export async function startTcpListener(options: TcpListenerOptions): Promise<TcpListener> {
  const listener = new ClientListener(options);
  await listener.listen();
  return listener;
}

class ClientListener implements TcpListener {
  address = '';
  private readonly options: TcpListenerOptions;
  private readonly context: ConnectionContext;
  private readonly admission: Admission;
  private listener: StreamListener | undefined;
  private readonly open = new Set<ListenerConnection>();
  private readonly reconnectQueue = new ReconnectQueue<ListenerConnection>((one) =>
    one.goAway(CERTIFICATES_CHANGED, LINGER_MS),
  );
  private sweeper: TimerHandle | undefined;
  private closing: Promise<void> | undefined;
  private onEmpty: (() => void) | undefined;

  constructor(options: TcpListenerOptions) {
    this.options = options;
    this.admission = new Admission(options, options.config.maxFrameBytes);
    this.context = {
      service: options.service,
      config: options.config,
      limits: options.limits,
      ports: options.ports,
      door: options.door ?? 'kvorum',
      handshakeTimeoutMs: this.admission.handshakeTimeoutMs,
      traces: options.traces,
      identity: options.identity,
      batchesWrites: options.batchesWrites,
      isInDirectory: options.isInDirectory,
      closed: (connection, reason) => this.closed(connection, reason),
    };
  }

  connections(): number {
    return this.open.size;
  }

  async listen(): Promise<void> {
    const { config, log, listen = listenTcp } = this.options;
    this.listener = await listen(config.clientListen, {
      accept: (stream) => this.accept(stream),
      failed: (error) => log?.('client listener failed', { error }),
    });
    this.address = this.listener.address;
    this.sweeper = this.admission.sweep(() => this.sweep());
  }

  recheckCertificates(): void {
    this.reconnectQueue.begin([...this.open].filter(({ caller }) => hasClientCertificate(caller)));
  }

  dismiss(isAffected: (remote: RemoteEnd) => boolean, reason: string): void {
    for (const connection of this.open) {
      const { address: remoteAddress, certificateName } = connection.caller;
      if (isAffected({ remoteAddress, certificateName })) connection.goAway(reason, LINGER_MS);
    }
  }

  close(): Promise<void> {
    this.closing ??= this.shutDown();
    return this.closing;
  }

  private async shutDown(): Promise<void> {
    const stopped = this.listener?.close();
    const empty = new Promise<void>((resolve) => {
      this.onEmpty = resolve;
    });
    for (const connection of this.open) connection.goAway();
    this.admission.close();
    if (this.open.size === 0) this.onEmpty?.();
    const timeout = this.options.ports.timers.after(this.admission.closeTimeoutMs, () => {
      for (const connection of this.open) connection.destroy('the node is closing');
    });
    await empty;
    timeout.cancel();
    this.sweeper?.cancel();
    await stopped;
  }

  private accept(socket: ByteStream): void {
    if (this.closing !== undefined) {
      socket.destroy();
      return;
    }
    const client = this.admission.admit(socket);
    if (client === undefined) return;
    const verdict = this.options.refusalOf?.(socket);
    if (verdict === undefined) this.open.add(new ListenerConnection(socket, client, this.context));
    else {
      socket.pause();
      void verdict.then((refusal) => this.resume(socket, client, refusal));
    }
  }

  private resume(socket: ByteStream, client: AdmittedClient, refusal: KvError | undefined): void {
    if (socket.destroyed || this.closing !== undefined) socket.destroy();
    else if (refusal === undefined) {
      this.open.add(new ListenerConnection(socket, client, this.context));
      socket.resume();
    } else {
      const timer = this.options.ports.timers.after(REFUSED_TIMEOUT_MS, () => socket.destroy());
      socket.on('close', () => timer.cancel());
      sendRefusal(socket, refusal);
    }
  }

  private closed(connection: ListenerConnection, reason: string): void {
    if (!this.open.delete(connection)) return;
    this.options.log?.('client connection closed', { reason });
    if (this.open.size === 0) this.onEmpty?.();
  }

  private sweep(): void {
    const now = this.options.ports.clock.monotonicMs();
    const members = this.options.service.knownMembers();
    const { divertsClients = false } = this.options.service.summary();
    for (const connection of this.open) connection.check(now, members, divertsClients);
    this.reconnectQueue.runBatch();
  }
}
