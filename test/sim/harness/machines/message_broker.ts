/**
 * Simulates a NATS server in virtual time, including subject routing and message loss.
 *
 * Each process has one connection and reconnects when it is lost. `setAccess` cuts off or slows a machine: as
 * with TCP, messages queue until one end times out. `setRoute` injects faults between two connected machines,
 * like a fault between two servers of a NATS cluster.
 *
 * Invariants: messages between two clients stay in order. A message is lost if the publisher, subscriber or
 * broker is disconnected. Subscriptions survive reconnects. A client that exceeds its pending byte limit is
 * disconnected as a slow consumer. Messages are copied, so processes share no memory.
 */

import type {
  Bus,
  BusMessage,
  BusSubscription,
  PublishOptions,
} from '../../../../src/foundation/nats/bus.ts';
import type { Scheduler } from '../../../../src/sim/core/scheduler.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { SimProcess } from '../../../../src/sim/core/sim_process.ts';
import type { Trace } from '../../../../src/sim/core/trace.ts';
import { Bottleneck } from '../../../../src/sim/machines/bottleneck.ts';
import { HEALTHY, type LinkFault, linkKey } from '../../../../src/sim/machines/node_network.ts';
import { crc32 } from '../../../../src/storage/crc32.ts';

/** The limits of the simulated message broker. */
export interface BrokerLimits {
  readonly maxPayloadBytes: number;
  /** A client that has more than this to read is disconnected. */
  readonly maxPendingBytes: number;
}

/** A fault between a machine and the broker. `blocked` stops both directions. */
export type AccessFault = Pick<LinkFault, 'blocked' | 'delayMs'>;

type Range = readonly [number, number];

/** Latency of one hop between a client and the broker. */
const DEFAULT_DELAY_MS: Range = [0.05, 0.3];
const NO_DELAY: Range = [0, 0];
/** A client drops a silent connection after this time. Pings take up to 6 s; the OS may notice sooner. */
const CLIENT_TIMEOUT_MS: Range = [1_000, 6_000];
/** Time until the broker notices that a client is gone. */
const BROKER_TIMEOUT_MS: Range = [500, 10_000];
const RECONNECT_MS: Range = [100, 250];
const SLOW_CONSUMER = 'slow consumer';
const NO_RESPONDERS = { code: 503, keys: () => [], get: () => '' };

export class MessageBroker {
  readonly limits: BrokerLimits;
  readonly #scheduler: Scheduler;
  readonly #trace: Trace;
  readonly #random: SeededRandom;
  /** A connection that the broker closed stays here until its client is notified. */
  readonly #connections = new Set<Connection>();
  readonly #access = new Map<string, AccessFault>();
  readonly #routes = new Map<string, LinkFault>();
  /** Counter that assigns an ID to each access outage. */
  #lastOutageId = 0;
  #running = true;

  constructor(scheduler: Scheduler, trace: Trace, random: SeededRandom, limits: BrokerLimits) {
    this.#scheduler = scheduler;
    this.#trace = trace;
    this.#random = random;
    this.limits = limits;
  }

  /** Creates the bus of a process and starts connecting it. */
  bus(process: SimProcess): Bus {
    return new BrokerBus(this, process);
  }

  /** Replaces the fault between a machine and the broker. */
  setAccess(lane: string, fault: AccessFault): void {
    const wasCutOff = this.#isCutOff(lane);
    this.#access.set(lane, fault);
    if (this.#isCutOff(lane) === wasCutOff) return;
    this.#lastOutageId++;
    for (const connection of this.#connections) {
      if (connection.lane !== lane) continue;
      connection.cut = wasCutOff ? undefined : this.#lastOutageId;
      if (wasCutOff) connection.resume();
      else this.#startTimeout(connection, this.#lastOutageId);
    }
  }

  /** Replaces the fault on messages from one machine to another. Messages stay in order. */
  setRoute(from: string, to: string, fault: LinkFault): void {
    this.#routes.set(linkKey(from, to), fault);
    if (fault.held === true) return;
    for (const connection of this.#connections) if (connection.lane === to) connection.resume();
  }

  /** Clears all faults. */
  heal(): void {
    this.start();
    this.#routes.clear();
    for (const lane of this.#access.keys()) this.setAccess(lane, {});
    for (const connection of this.#connections) connection.resume();
  }

  /** Disconnects a machine's clients as slow consumers. */
  reset(lane: string): void {
    for (const connection of [...this.#connections])
      if (connection.lane === lane) this.disconnect(connection, SLOW_CONSUMER);
  }

  /** Closes all connections and refuses new ones until `start`. */
  stop(): void {
    this.#running = false;
    for (const connection of [...this.#connections]) this.disconnect(connection, 'the server has stopped');
  }

  start(): void {
    this.#running = true;
  }

  /** Handles a process exit. `powerLost` means power loss, which the broker detects only by timeout. */
  processEnded(process: SimProcess, powerLost: boolean): void {
    for (const connection of [...this.#connections]) {
      if (connection.process !== process) continue;
      if (powerLost) {
        connection.goDark();
        this.#disconnectLater(connection);
      } else connection.toBroker(() => this.disconnect(connection, 'the process has ended'));
    }
  }

  /** @internal Returns undefined if the broker is unreachable. */
  connect(client: BrokerBus): Connection | undefined {
    const { lane } = client.process;
    if (!this.#running || this.#isCutOff(lane)) return undefined;
    const connection = new Connection(client, {
      scheduler: this.#scheduler,
      isCutOff: () => this.#isCutOff(lane),
      isHeld: (from) => this.#route(from, lane).held === true,
      accessMs: () => this.#drawMs(this.#access.get(lane)?.delayMs ?? DEFAULT_DELAY_MS),
      bytesPerSecond: (from) => this.#route(from, lane).bytesPerSecond,
      routeMs: (from) => this.#drawMs(this.#route(from, lane).delayMs ?? NO_DELAY),
    });
    this.#connections.add(connection);
    return connection;
  }

  /** @internal Closes a connection and notifies its client. */
  disconnect(connection: Connection, reason: string): void {
    const { process, lane, client } = connection;
    if (!process.alive) this.#connections.delete(connection);
    if (!connection.open) return;
    connection.end();
    this.#trace.add('note', lane, 'broker', 0, undefined, 0, `disconnected by the broker: ${reason}`);
    connection.toClient('', 0, () => {
      this.#connections.delete(connection);
      client.lost(connection, reason);
    });
  }

  /** @internal Routes a message that has reached the broker. */
  route(sender: Connection, message: BusMessage): void {
    if (!sender.open) return;
    this.#trace.mixNumber(crc32(message.data));
    const receivers = this.#receiversOf(message.subject);
    for (const receiver of receivers) this.#forward(sender, receiver, message);
    const { reply } = message;
    if (receivers.length > 0 || reply === undefined) return;
    const answer: BusMessage = { subject: reply, data: new Uint8Array(0), headers: NO_RESPONDERS };
    const tokens = reply.split('.');
    for (const subscription of sender.subscriptions)
      if (subscription.matches(tokens)) this.#forward(sender, { connection: sender, subscription }, answer);
  }

  /** Returns all matching plain subscriptions and one member of each matching queue group. */
  #receiversOf(subject: string): readonly Receiver[] {
    const tokens = subject.split('.');
    const receivers: Receiver[] = [];
    const groups = new Map<string, Receiver[]>();
    for (const connection of this.#connections) {
      for (const subscription of connection.subscriptions) {
        if (!subscription.matches(tokens)) continue;
        const { queue } = subscription;
        const group = queue === undefined ? receivers : (groups.get(queue) ?? []);
        if (queue !== undefined) groups.set(queue, group);
        group.push({ connection, subscription });
      }
    }
    for (const group of groups.values()) receivers.push(this.#random.pick(group));
    return receivers;
  }

  #forward(sender: Connection, { connection, subscription }: Receiver, message: BusMessage): void {
    const { blocked, dropRate, duplicateRate } = this.#route(sender.lane, connection.lane);
    if (blocked === true || (dropRate !== undefined && this.#random.chance(dropRate))) return;
    const copies = duplicateRate !== undefined && this.#random.chance(duplicateRate) ? 2 : 1;
    const sizeBytes = message.data.length;
    for (let i = 0; i < copies; i++) {
      if (connection.pendingBytes + sizeBytes > this.limits.maxPendingBytes) {
        this.disconnect(connection, SLOW_CONSUMER);
        return;
      }
      const copy = { ...message, data: new Uint8Array(message.data) };
      connection.pendingBytes += sizeBytes;
      connection.toClient(sender.lane, sizeBytes, () => {
        connection.pendingBytes -= sizeBytes;
        connection.client.deliver(connection, subscription, copy);
      });
    }
  }

  #startTimeout(connection: Connection, outageId: number): void {
    const giveUp = (): void => {
      if (connection.cut !== outageId) return;
      this.#disconnectLater(connection);
      connection.client.lost(connection, 'the server does not answer');
    };
    this.#scheduler.after(this.#drawMs(CLIENT_TIMEOUT_MS), giveUp, connection.process);
  }

  #disconnectLater(connection: Connection): void {
    const disconnect = (): void => this.disconnect(connection, 'the client does not answer');
    this.#scheduler.after(this.#drawMs(BROKER_TIMEOUT_MS), disconnect);
  }

  #isCutOff(lane: string): boolean {
    return this.#access.get(lane)?.blocked === true;
  }

  #route(from: string, to: string): LinkFault {
    return this.#routes.get(linkKey(from, to)) ?? HEALTHY;
  }

  #drawMs([from, to]: Range): number {
    return this.#random.between(from, to);
  }
}

interface Receiver {
  readonly connection: Connection;
  readonly subscription: Subscription;
}

interface ConnectionOptions {
  readonly scheduler: Scheduler;
  readonly isCutOff: () => boolean;
  readonly isHeld: (from: string) => boolean;
  readonly accessMs: () => number;
  readonly routeMs: (from: string) => number;
  readonly bytesPerSecond: (from: string) => number | undefined;
}

/** One connection of a client, as the broker sees it. */
class Connection {
  readonly client: BrokerBus;
  readonly subscriptions = new Set<Subscription>();
  open = true;
  /** ID of the outage that currently cuts off this machine, if any. */
  cut: number | undefined;
  /** Bytes in flight to the client. */
  pendingBytes = 0;
  readonly #options: ConnectionOptions;
  readonly #up: OrderedPipe;
  /** Pipes to the client, keyed by source machine. '' is the broker itself. */
  readonly #down = new Map<string, { readonly bottleneck: Bottleneck; readonly pipe: OrderedPipe }>();

  constructor(client: BrokerBus, options: ConnectionOptions) {
    const { scheduler, isCutOff, accessMs } = options;
    this.client = client;
    this.#options = options;
    const isStopped = isCutOff;
    this.#up = new OrderedPipe({ scheduler, receiver: undefined, isStopped, delayMs: accessMs });
  }

  get process(): SimProcess {
    return this.client.process;
  }

  get lane(): string {
    return this.process.lane;
  }

  toBroker(arrive: () => void): void {
    this.#up.send(arrive);
  }

  toClient(from: string, sizeBytes: number, arrive: () => void): void {
    let route = this.#down.get(from);
    if (route === undefined) {
      const { scheduler, isCutOff, isHeld, accessMs, routeMs, bytesPerSecond } = this.#options;
      const pipe = new OrderedPipe({
        scheduler,
        receiver: this.process,
        isStopped: () => isCutOff() || isHeld(from),
        delayMs: () => accessMs() + routeMs(from),
      });
      route = { bottleneck: new Bottleneck(scheduler, () => bytesPerSecond(from)), pipe };
      this.#down.set(from, route);
    }
    const { bottleneck, pipe } = route;
    bottleneck.send(sizeBytes, () => pipe.send(arrive));
  }

  subscribe(subscription: Subscription): void {
    this.toBroker(() => {
      if (this.open) this.subscriptions.add(subscription);
    });
  }

  unsubscribe(subscription: Subscription): void {
    this.toBroker(() => this.subscriptions.delete(subscription));
  }

  /** Resumes delivery after a fault is cleared. */
  resume(): void {
    this.#up.resume();
    for (const { pipe } of this.#down.values()) pipe.resume();
  }

  /** Simulates power loss by dropping messages that have not reached the broker. */
  goDark(): void {
    this.#up.clear();
  }

  end(): void {
    this.open = false;
    this.subscriptions.clear();
  }
}

/** The bus of one process. It reconnects automatically until it is closed. */
class BrokerBus implements Bus {
  readonly process: SimProcess;
  readonly #broker: MessageBroker;
  readonly #subscriptions = new Set<Subscription>();
  readonly #listeners = new Set<(connected: boolean) => void>();
  /** Pending flushes. They resolve when the broker has read earlier messages or the connection is lost. */
  readonly #flushing = new Set<() => void>();
  #connection: Connection | undefined;
  #problem: string | undefined;
  #closed = false;

  constructor(broker: MessageBroker, process: SimProcess) {
    this.#broker = broker;
    this.process = process;
    process.after(0, () => this.#connect());
  }

  get connected(): boolean {
    return this.#connection !== undefined;
  }

  get problem(): string | undefined {
    return this.#problem;
  }

  get maxPayloadBytes(): number {
    return this.#broker.limits.maxPayloadBytes;
  }

  publish(subject: string, data: Uint8Array, { reply, headers }: PublishOptions = {}): void {
    const connection = this.#connection;
    if (connection === undefined) return;
    if (data.length > this.maxPayloadBytes)
      throw new RangeError(`a message of ${data.length} bytes, allowed: ${this.maxPayloadBytes}`);
    const message: BusMessage = {
      subject,
      reply,
      data: new Uint8Array(data),
      headers: headers && { code: 0, keys: () => Object.keys(headers), get: (name) => headers[name] ?? '' },
    };
    connection.toBroker(() => this.#broker.route(connection, message));
  }

  flush(): Promise<void> {
    return new Promise((resolve) => {
      if (this.#connection === undefined) return resolve();
      this.#flushing.add(resolve);
      this.#connection.toBroker(resolve);
    });
  }

  subscribe(subject: string, receive: (message: BusMessage) => void, queue?: string): BusSubscription {
    const subscription = new Subscription(subject, receive, queue);
    this.#subscriptions.add(subscription);
    this.#connection?.subscribe(subscription);
    const close = (): void => {
      this.#subscriptions.delete(subscription);
      this.#connection?.unsubscribe(subscription);
    };
    return { close, drain: () => this.flush().then(close) };
  }

  onChange(listener: (connected: boolean) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** Closes the bus. Messages that are already published are still sent. */
  async close(): Promise<void> {
    this.#closed = true;
    const connection = this.#connection;
    if (connection === undefined) return;
    connection.toBroker(() => this.#broker.disconnect(connection, 'the client has closed it'));
    this.#setConnection(undefined);
  }

  /** @internal */
  deliver(connection: Connection, subscription: Subscription, message: BusMessage): void {
    if (this.#connection === connection && this.#subscriptions.has(subscription))
      subscription.receive(message);
  }

  /** @internal */
  lost(connection: Connection, reason: string): void {
    if (this.#connection !== connection) return;
    this.#problem = reason;
    this.#setConnection(undefined);
    this.#connectLater();
  }

  #connect(): void {
    if (this.#closed) return;
    const connection = this.#broker.connect(this);
    if (connection === undefined) {
      this.#problem = 'the server does not answer';
      this.#connectLater();
      return;
    }
    for (const subscription of this.#subscriptions) connection.subscribe(subscription);
    this.#problem = undefined;
    this.#setConnection(connection);
  }

  #connectLater(): void {
    const { timers, random } = this.process.ports;
    const [from, to] = RECONNECT_MS;
    timers.after(from + random.next() * (to - from), () => this.#connect());
  }

  #setConnection(connection: Connection | undefined): void {
    this.#connection = connection;
    for (const resolve of this.#flushing) resolve();
    this.#flushing.clear();
    for (const listener of [...this.#listeners]) listener(connection !== undefined);
  }
}

interface PipeOptions {
  readonly scheduler: Scheduler;
  /** The receiving process, or undefined for a receiver that never pauses or crashes. */
  readonly receiver: SimProcess | undefined;
  readonly isStopped: () => boolean;
  readonly delayMs: () => number;
}

/**
 * One direction of a connection in virtual time. Messages arrive in order after a delay, and queue up while
 * the pipe is stopped.
 *
 * Invariant: a new message never overtakes a queued one.
 */
class OrderedPipe {
  readonly #options: PipeOptions;
  #inFlight: (() => void)[] = [];
  /** Arrivals that came due while the pipe was stopped. */
  #overdue = 0;
  #lastArrivalMs = 0;

  constructor(options: PipeOptions) {
    this.#options = options;
  }

  send(arrive: () => void): void {
    const { scheduler, receiver, delayMs } = this.#options;
    this.#inFlight.push(arrive);
    this.#lastArrivalMs = Math.max(scheduler.nowMs + delayMs(), this.#lastArrivalMs);
    scheduler.at(this.#lastArrivalMs, this.#arrive, receiver);
  }

  /** Delivers overdue messages. Call this once the pipe is no longer stopped. */
  resume(): void {
    const overdue = this.#overdue;
    this.#overdue = 0;
    const { scheduler, receiver } = this.#options;
    for (let i = 0; i < overdue; i++) scheduler.after(0, this.#arrive, receiver);
  }

  /** Drops all messages in flight. */
  clear(): void {
    this.#inFlight = [];
  }

  readonly #arrive = (): void => {
    if (this.#options.isStopped()) this.#overdue++;
    else this.#inFlight.shift()?.();
  };
}

/**
 * A subscription at the simulated broker: a subject, which may contain wildcards, and an optional queue
 * group.
 */
class Subscription {
  readonly receive: (message: BusMessage) => void;
  readonly queue: string | undefined;
  readonly #tokens: readonly string[];

  constructor(subject: string, receive: (message: BusMessage) => void, queue: string | undefined) {
    this.#tokens = subject.split('.');
    this.receive = receive;
    this.queue = queue;
  }

  /** `*` matches one token. A trailing `>` matches one or more. */
  matches(subject: readonly string[]): boolean {
    const own = this.#tokens;
    if (own.at(-1) === '>' ? subject.length < own.length : subject.length !== own.length) return false;
    return own.every((token, i) => token === '*' || token === '>' || token === subject[i]);
  }
}
