/**
 * Implements `Bus` with the NATS client library, which is imported when a bus is created.
 *
 * Invariants:
 * - The bus keeps reconnecting until it is closed, even after the library gives up.
 * - Subscriptions survive reconnects. A rejected subscription is retried, because permissions may be granted
 *   later: after a delay, or on the next connection if its denial is tolerated.
 * - The bus leaves a server in lame duck mode only after it has connected and subscribed at another.
 * - An exception from one subscriber is reported and does not affect the others.
 */

import type { Msg, MsgHdrs, NatsConnection, Status, Subscription } from '@nats-io/transport-node';
import { KvError, messageOf } from '../errors.ts';
import { propertyOf } from '../is_object.ts';
import { backoffMs, withJitter } from '../pacing/backoff.ts';
import { InterruptibleSleep } from '../pacing/sleep.ts';
import type { Ports } from '../ports.ts';
import type { Bus, BusMessage, BusSubscription, PublishOptions } from './bus.ts';
import { connectToNats, type Library } from './nats_connection.ts';
import type { NatsOptions } from './nats_options.ts';

interface NatsBusOptions extends NatsOptions {
  /** The connection name that the NATS server displays. */
  readonly name: string;
  readonly ports: Ports;
  /** Receives connection events and errors for logging. */
  readonly report?: ((message: string, fields: Readonly<Record<string, unknown>>) => void) | undefined;
}

/**
 * Not a literal in the import, so that bundlers do not add the library to every program that uses the client.
 */
const LIBRARY: string = '@nats-io/transport-node';
const INITIAL_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 2_000;
const RESUBSCRIBE_DELAY_MS = 2_000;
const MAX_REPORTED = 100;
/** Any client of the server can send a message that is dropped, so one is reported in this time. */
const DROP_REPORT_MS = 10_000;
const DRAIN_TIMEOUT_MS = 2_000;
/** How long the old connection stays subscribed after a move, while the servers learn of the new one. */
const OVERLAP_MS = 500;
/** The NATS server's default `max_payload`, assumed until a connection exists. */
const DEFAULT_MAX_PAYLOAD_BYTES = 1024 * 1024;
/** Payload space reserved for headers and their framing. */
const HEADERS_BYTES = 4 * 1024;

interface SubscriptionEntry {
  readonly subject: string;
  readonly queue: string | undefined;
  readonly receive: (message: BusMessage) => void;
  /** One for each connection. There are two while the bus moves to another server. */
  subscriptions: readonly Subscription[];
}

export class NatsBus implements Bus {
  readonly #options: NatsBusOptions;
  readonly #subscriptions = new Set<SubscriptionEntry>();
  readonly #listeners = new Set<(connected: boolean) => void>();
  #library: Library | undefined;
  #connection: NatsConnection | undefined;
  /** The other servers that the last one in lame duck mode announced. */
  #alternatives: readonly string[] = [];
  #connected = false;
  #problem: string | undefined;
  /** Errors already reported for this connection, to suppress repeats. */
  readonly #reported = new Set<string>();
  /** Subjects that the owner can do without, each with the function that hears of its denial. */
  readonly #optional = new Map<string, (subject: string) => void>();
  /** The optional subjects that this connection was denied. */
  readonly #denied = new Set<string>();
  #hasFailed = false;
  #quietUntilMs = Number.NEGATIVE_INFINITY;
  #closed = false;
  readonly #sleep: InterruptibleSleep;
  readonly #running: Promise<void>;

  constructor(options: NatsBusOptions) {
    this.#options = options;
    this.#sleep = new InterruptibleSleep(options.ports.timers);
    this.#running = this.#run();
  }

  get connected(): boolean {
    return this.#connected;
  }

  get server(): string | undefined {
    return this.#connection?.getServer();
  }

  get problem(): string | undefined {
    return this.#problem;
  }

  /** Whether a connection was ever lost or could not be made. */
  get hasFailed(): boolean {
    return this.#hasFailed;
  }

  /** Makes a denial of these subjects no error. It is passed to `onDenied`, once for each connection. */
  tolerateDenials(subjects: readonly string[], onDenied: (subject: string) => void): void {
    for (const subject of subjects) this.#optional.set(subject, onDenied);
  }

  /** Whether the server has denied this connection a subject of `tolerateDenials`. */
  isDenied(subject: string): boolean {
    return this.#denied.has(subject);
  }

  get maxPayloadBytes(): number {
    const totalBytes = this.#connection?.info?.max_payload ?? DEFAULT_MAX_PAYLOAD_BYTES;
    return Math.max(totalBytes - HEADERS_BYTES, totalBytes >> 2);
  }

  publish(subject: string, data: Uint8Array, { reply, headers }: PublishOptions = {}): void {
    if (!this.#connected || this.#connection === undefined) return;
    try {
      const options: { reply?: string; headers?: MsgHdrs } = {};
      if (reply !== undefined) options.reply = reply;
      if (headers !== undefined && this.#library !== undefined) {
        options.headers = this.#library.headers();
        for (const [name, value] of Object.entries(headers)) options.headers.set(name, value);
      }
      this.#connection.publish(subject, data, options);
    } catch (error) {
      // The library refuses a message that is too long, or any while it closes. NATS may lose a message, so
      // every caller copes with that; none expects an exception.
      this.#fail(error);
    }
  }

  async flush(): Promise<void> {
    // The client rejects a flush when it loses the connection. The caller has nothing to wait for then.
    if (this.#connected) await this.#connection?.flush().catch(() => undefined);
  }

  subscribe(subject: string, receive: (message: BusMessage) => void, queue?: string): BusSubscription {
    const entry: SubscriptionEntry = { subject, queue, receive, subscriptions: [] };
    this.#subscriptions.add(entry);
    this.#subscribe(entry);
    const remove = (): Subscription[] => {
      this.#subscriptions.delete(entry);
      return entry.subscriptions.filter((subscription) => !subscription.isClosed());
    };
    const close = (): void => {
      for (const subscription of remove()) subscription.unsubscribe();
    };
    return {
      close,
      drain: async () => {
        // While disconnected, no messages are in flight. Unsubscribe, or the library would resubscribe on
        // reconnect.
        if (!this.#connected) return close();
        // A drain fails only if its connection closes, which ends the subscription as well.
        await Promise.allSettled(remove().map((subscription) => subscription.drain()));
      },
    };
  }

  onChange(listener: (connected: boolean) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  moveOn(): void {
    const connection = this.#connection;
    if (Math.max(this.#options.servers.length, connection?.info?.connect_urls?.length ?? 0) > 1)
      connection?.reconnect().catch((error: unknown) => this.#fail(error));
  }

  /** Flushes published messages and closes the connection. */
  async close(): Promise<void> {
    if (this.#closed) return this.#running;
    this.#closed = true;
    this.#sleep.close();
    if (this.#connection !== undefined) await this.#end(this.#connection, this.#connected);
    await this.#running;
  }

  async #end(connection: NatsConnection, drains: boolean): Promise<void> {
    if (connection.isClosed()) return;
    // An unresponsive server must not block the close.
    const drainTimer = this.#options.ports.timers.after(DRAIN_TIMEOUT_MS, () => connection.close());
    // A drain that the timer interrupts never settles.
    await Promise.race([drains ? connection.drain() : connection.close(), connection.closed()]).catch(
      (error: unknown) => {
        this.#report('the connection to the NATS server did not close cleanly', { error });
        return connection.close();
      },
    );
    drainTimer.cancel();
  }

  /**
   * Connection loop. The library reconnects across server restarts. This opens a new connection if the
   * library gives up, or if the server enters lame duck mode.
   */
  async #run(): Promise<void> {
    for (let failures = 0; !this.#closed; failures++) {
      try {
        const library: Library = await import(/* webpackIgnore: true */ LIBRARY);
        this.#library = library;
        const connection = await connectToNats(library, this.#options, this.#alternatives);
        failures = 0;
        if (this.#closed) return await connection.close();
        await this.#serveConnection(connection);
      } catch (error) {
        this.#hasFailed = true;
        this.#fail(error);
      }
      const delayMs = backoffMs(INITIAL_BACKOFF_MS, MAX_BACKOFF_MS, failures);
      await this.#sleep.start(withJitter(delayMs, this.#options.ports.random));
    }
  }

  /** Makes `connection` the current one. Resolves when it needs a successor. */
  async #serveConnection(connection: NatsConnection): Promise<void> {
    const [previous, wasConnected] = [this.#connection, this.#connected];
    this.#connection = connection;
    this.#problem = undefined;
    this.#denied.clear();
    for (const entry of this.#subscriptions) this.#subscribe(entry);
    const needsSuccessor = new Promise<void>((resolve, reject) => {
      this.#follow(connection, resolve).then(resolve, reject);
    });
    this.#setConnected(true);
    await Promise.all([needsSuccessor, previous && this.#retire(previous, wasConnected)]);
  }

  async #retire(previous: NatsConnection, isConnected: boolean): Promise<void> {
    if (isConnected) {
      this.#report('moved to another NATS server', { server: this.#connection?.getServer() });
      await this.#sleep.start(OVERLAP_MS);
    }
    await this.#end(previous, isConnected);
  }

  /** Follows a connection's status until it is permanently closed. */
  async #follow(connection: NatsConnection, onLameDuck: () => void): Promise<void> {
    for await (const status of connection.status()) {
      if (connection !== this.#connection) continue;
      if (status.type === 'ldm') {
        this.#report('the NATS server is in lame duck mode', { server: status.server });
        this.#alternatives = connection.info?.connect_urls ?? [];
        onLameDuck();
      } else this.#onStatus(status);
    }
    const error = await connection.closed();
    if (connection !== this.#connection) return;
    this.#connection = undefined;
    this.#setConnected(false);
    if (error !== undefined && !this.#closed) this.#fail(error);
  }

  #onStatus(status: Status): void {
    switch (status.type) {
      case 'disconnect':
        this.#problem = `lost the connection to ${status.server}`;
        this.#setConnected(false);
        return;
      case 'reconnect':
        this.#setConnected(true);
        return;
      case 'error':
        if (!this.#tolerate(status.error)) this.#fail(status.error);
    }
  }

  /** Returns true if `error` is the denial of an optional subject. */
  #tolerate(error: Error): boolean {
    const subject = String(propertyOf(error, 'subject'));
    const onDenied = this.#optional.get(subject);
    if (onDenied === undefined || error.name !== 'PermissionViolationError') return false;
    if (!this.#denied.has(subject)) onDenied(subject);
    this.#denied.add(subject);
    return true;
  }

  #setConnected(connected: boolean): void {
    if (this.#connected === connected) return;
    this.#connected = connected;
    const fields = { server: this.#connection?.getServer() };
    if (connected) {
      this.#problem = undefined;
      this.#reported.clear();
      this.#report('connected to the NATS server', fields);
      for (const entry of this.#subscriptions) if (this.#denied.has(entry.subject)) this.#subscribe(entry);
      this.#denied.clear();
    } else if (!this.#closed) {
      this.#hasFailed = true;
      this.#report('disconnected from the NATS server; reconnecting', fields);
    }
    for (const listener of [...this.#listeners]) listener(connected);
  }

  #fail(error: unknown): void {
    const problem = messageOf(error);
    this.#problem = problem;
    if (this.#reported.has(problem)) return;
    if (this.#reported.size >= MAX_REPORTED) this.#reported.clear();
    this.#reported.add(problem);
    this.#report(`NATS server error: ${problem}`, { error });
  }

  #subscribe(entry: SubscriptionEntry): void {
    const connection = this.#connection;
    if (connection === undefined || connection.isClosed() || connection.isDraining()) return;
    const { subject, queue, receive } = entry;
    const subscription = connection.subscribe(subject, {
      ...(queue === undefined ? {} : { queue }),
      callback: (error: Error | null, message: Msg): void => {
        if (error !== null) this.#onSubscribeError(entry, connection, error);
        else this.#deliver(receive, message);
      },
    });
    entry.subscriptions = [...entry.subscriptions.filter((older) => !older.isClosed()), subscription];
  }

  #deliver(receive: (message: BusMessage) => void, message: BusMessage): void {
    // The library can deliver messages before it reports the reconnect. Mark the bus connected so that
    // replies are sent.
    this.#setConnected(true);
    try {
      receive(message);
    } catch (error) {
      // A thrown error would stop the library's read loop for all subscriptions.
      const nowMs = this.#options.ports.clock.monotonicMs();
      if (nowMs < this.#quietUntilMs) return;
      this.#quietUntilMs = nowMs + DROP_REPORT_MS;
      this.#report('a message from the NATS server was dropped', { subject: message.subject, error });
    }
  }

  #onSubscribeError(entry: SubscriptionEntry, connection: NatsConnection, error: Error): void {
    if (this.#tolerate(error)) return;
    this.#fail(new KvError('PERMISSION_DENIED', error.message, { cause: error }));
    this.#options.ports.timers.after(RESUBSCRIBE_DELAY_MS, () => {
      // A newer connection has subscribed by itself.
      if (this.#subscriptions.has(entry) && !this.#closed && connection === this.#connection)
        this.#subscribe(entry);
    });
  }

  #report(message: string, fields: Readonly<Record<string, unknown>>): void {
    this.#options.report?.(message, fields);
  }
}
