/**
 * One client connection of the TCP door: frames in, calls of the service, answers out.
 *
 * Invariants: requests are begun in the order received, at most `maxRequestsPerConnection` at once; reading stops past that, past
 * `maxQueuedBytesPerConnection` of answers that the client does not take, and past this connection's part of what all answers may hold; what still
 * completes then is answered with OVERLOADED where it is a read; answers of one turn of the event loop leave in one write; values are copied once,
 * into the output; every request is answered exactly once, or the connection is closed.
 */

import type { DoorConfig, Limits } from '../../config.ts';
import { KvError } from '../../errors.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import type { Ports } from '../../ports.ts';
import type { Identity } from '../../security/identity.ts';
import { type Caller, callerOf, type DoorName } from '../../service/caller.ts';
import { certificateUser } from '../../service/certificate_user.ts';
import type { RequestContext } from '../../service/request_context.ts';
import type { Service } from '../../service/service.ts';
import type { ByteStream } from '../../streams/byte_stream.ts';
import { ByteReader, type ByteWriter } from '../../wire/bytes/varint.ts';
import { readTrace, writeGot } from '../../wire/client/client_codec.ts';
import {
  beginFrame,
  endFrame,
  FRAME_HEADER_BYTES,
  FrameReader,
  MAX_HELLO_BYTES,
  OPCODE,
} from '../../wire/client/client_frames.ts';
import { encodeResult } from '../../wire/commands/result_codec.ts';
import { asKvError, encodeError } from '../../wire/error_codec.ts';
import type { GetResponse } from '../../wire/messages/messages.ts';
import type { AnswerBudget, ConnectionAnswers } from '../answer_budget.ts';
import { CLOSING } from '../leaving_clients.ts';
import { tracedRequest } from '../request_contexts.ts';
import { ClientLiveness } from './client_liveness.ts';
import { ConnectionOutput } from './connection_output.ts';
import { acceptHello, maxRunning, writeGreeting } from './greeting.ts';
import { longAnswer, slowReader } from './refusals.ts';
import { answerAdmin, answerGet, answerWrite } from './requests.ts';
import type { DoorStream, StreamOutput } from './stream_output.ts';
import { streamOf } from './streams.ts';

/** Answers are handed to the socket before the end of the turn when this much is waiting. */
const EAGER_FLUSH_BYTES = 256 * 1024;

export interface ConnectionContext {
  readonly service: Service;
  readonly config: DoorConfig;
  readonly limits: Limits;
  readonly ports: Ports;
  readonly answers: AnswerBudget;
  readonly door: DoorName;
  readonly handshakeTimeoutMs: number;
  readonly traces?: boolean | undefined;
  closed(connection: DoorConnection, reason: string): void;
}

export class DoorConnection implements StreamOutput {
  readonly context: ConnectionContext;
  private signedIn: Identity | undefined;
  readonly caller: Caller;
  /** Of the request that is being read. */
  request: RequestContext | undefined;
  /** Answers of this turn. */
  readonly out: ByteWriter;
  /** What they may hold. */
  readonly answers: ConnectionAnswers;
  private readonly output: ConnectionOutput;
  private readonly socket: ByteStream;
  private readonly frames = new FrameReader(MAX_HELLO_BYTES);
  private readonly reader = new ByteReader(new Uint8Array(0));
  private readonly streams = new Map<number, DoorStream>();
  private readonly flushLater = () => this.endTurn();
  private clientMaxFrameBytes = MAX_HELLO_BYTES;
  private greeted = false;
  private running = 0;
  private flushScheduled = false;
  private reading = false;
  private paused = false;
  /** Why the client was told to move on. */
  private leaving: KvError | undefined;
  /** Some stream was told that there is no room. */
  private streamsHeld = false;
  private ending = false;
  private gone = false;
  private readonly liveness: ClientLiveness;
  /** The members as the client can have asked for them last. */
  private toldMembers: unknown;

  constructor(socket: ByteStream, context: ConnectionContext) {
    this.socket = socket;
    this.context = context;
    this.caller = callerOf(context.door, socket);
    this.answers = context.answers.connect(socket.remoteAddress, (reason) => this.destroy(reason));
    this.output = new ConnectionOutput(socket, this.answers, context.config.maxQueuedBytesPerConnection);
    this.out = this.output.frames;
    this.liveness = new ClientLiveness(context.ports.clock.monotonicMs());
    socket.on('data', (chunk) => this.received(chunk));
    socket.on('drain', () => {
      // Whoever takes our answers is alive.
      this.liveness.heard(context.ports.clock.monotonicMs());
      this.output.drained();
      this.endTurn();
    });
    socket.on('error', (error) => this.destroy(error.message));
    socket.on('end', () => this.destroy('the client closed the connection'));
    socket.on('close', () => this.destroy('the connection was lost'));
  }

  /** Who the client has shown itself to be: by a password or a token, else by its certificate. */
  get identity(): Identity | undefined {
    return this.signedIn ?? certificateUser(this.context.service, this.caller);
  }

  set identity(identity: Identity | undefined) {
    this.signedIn = identity;
  }

  /** What a stream may add to the output at once. */
  get roomBytes(): number {
    return this.answers.roomBytes;
  }

  /** True while streams may add to the output. */
  get hasRoom(): boolean {
    if (this.gone) return false;
    const room = this.output.makeRoom();
    if (!room) this.streamsHeld = true;
    return room;
  }

  /** Called now and then: says that the members have changed, pings a silent client and gives up on one that stays silent. */
  check(nowMs: number, members: unknown): void {
    if (this.greeted && members !== this.toldMembers && this.hasRoom) {
      this.toldMembers = members;
      this.writePong(0);
      this.output.flush();
    }
    this.output.report();
    const silentMs = this.liveness.silentMs(nowMs);
    const idleMs = this.context.config.idleTimeoutMs;
    if (!this.greeted) {
      if (silentMs >= this.context.handshakeTimeoutMs) this.fail(new KvError('TIMEOUT', 'no HELLO in time'));
    } else if (silentMs >= idleMs) {
      // A client whose bytes we do not read on purpose is alive as far as we can know; its requests have their own bounds.
      if (!this.paused || this.running === 0) this.destroy('nothing was heard from the client');
    } else if (this.liveness.owesIdlePing(nowMs, idleMs)) this.ping();
  }

  private ping(): void {
    endFrame(this.out, beginFrame(this.out, OPCODE.PING, 0));
    this.output.flush();
  }

  /** Tells the client to move on, ends streams, and closes once running requests are answered. */
  goAway(reason = CLOSING): void {
    if (this.gone || this.leaving !== undefined) return;
    const error = new KvError('UNAVAILABLE', reason);
    this.leaving = error;
    for (const stream of [...this.streams.values()]) stream.end(error);
    const start = beginFrame(this.out, OPCODE.GOAWAY, 0);
    encodeError(this.out, error);
    endFrame(this.out, start);
    this.endTurn();
  }

  destroy(reason: string): void {
    if (this.gone) return;
    this.abandon();
    this.output.close();
    this.socket.destroy();
    this.context.closed(this, reason);
  }

  /** Answers with an error and closes: the byte stream cannot be followed any longer. */
  private fail(error: KvError): void {
    if (this.gone) return;
    this.writeError(OPCODE.ERROR, 0, error);
    this.abandon();
    // Ends after what was written; a client that does not read it is cut off by the next sweep of its timer.
    this.output.end();
    const timer = this.context.ports.timers.after(1_000, () => this.socket.destroy());
    this.socket.on('close', () => timer.cancel());
    this.socket.resume();
    this.context.closed(this, error.message);
  }

  private abandon(): void {
    this.gone = true;
    for (const stream of this.streams.values()) stream.abandon();
    this.streams.clear();
  }

  private received(chunk: Uint8Array): void {
    if (this.gone) return;
    this.liveness.heard(this.context.ports.clock.monotonicMs());
    this.frames.push(chunk);
    this.readFrames();
    if (!this.gone && this.greeted && this.liveness.owesArrivingPing(this.frames.unreadBytes)) this.ping();
  }

  /** Begins the requests that have arrived, as far as the bounds allow. */
  private readFrames(): void {
    if (this.reading) return;
    this.reading = true;
    const maxRequests = maxRunning(this.context.config);
    let blocked = false;
    try {
      for (;;) {
        blocked = this.running >= maxRequests || !this.output.makeRoom();
        if (blocked || this.gone || !this.frames.next()) break;
        this.handleFrame(this.frames.opcode, this.frames.requestId);
        if (this.frames.opcode !== OPCODE.TRACE) this.request = undefined;
        if (this.out.sizeBytes >= EAGER_FLUSH_BYTES) this.output.flush();
      }
    } catch (error) {
      this.fail(asKvError(error));
    }
    this.reading = false;
    if (this.gone) return;
    if (blocked !== this.paused) {
      this.paused = blocked;
      if (blocked) this.socket.pause();
      else this.socket.resume();
    }
    this.output.flush();
  }

  /** What this throws ends the connection; errors of a single request are answered inside. */
  private handleFrame(opcode: number, requestId: number): void {
    const reader = this.frames.payload(this.reader);
    if (!this.greeted) {
      if (opcode !== OPCODE.HELLO) throw new KvError('PROTOCOL', 'the first frame must be HELLO');
      this.greet(reader);
      return;
    }
    switch (opcode) {
      case OPCODE.GET:
        return this.get(requestId, reader);
      case OPCODE.WRITE:
        return this.write(requestId, reader);
      case OPCODE.PING:
        return this.writePong(requestId);
      case OPCODE.PONG:
        return;
      case OPCODE.TRACE:
        this.request = tracedRequest(readTrace(reader));
        return;
      case OPCODE.CANCEL:
        this.streams.get(requestId)?.end(undefined);
        return;
      case OPCODE.CREDIT:
        this.streams.get(requestId)?.grant(reader.varint());
        return;
      case OPCODE.HELLO:
        throw new KvError('PROTOCOL', 'HELLO was said before');
      default:
        this.other(opcode, requestId, reader);
    }
  }

  private greet(reader: ByteReader): void {
    const hello = acceptHello(reader);
    this.greeted = true;
    this.toldMembers = this.context.service.knownMembers();
    this.clientMaxFrameBytes = hello.maxFrameBytes;
    this.frames.setLimit(this.context.config.maxFrameBytes);
    writeGreeting(this.out, this.context);
  }

  /** Answers a PING; unasked, it says that the members have changed. */
  private writePong(requestId: number): void {
    const start = beginFrame(this.out, OPCODE.PONG, requestId);
    this.out.varint(this.context.service.status().leader);
    endFrame(this.out, start);
  }

  private get(requestId: number, reader: ByteReader): void {
    try {
      if (this.leaving !== undefined) throw this.leaving;
      const response = answerGet(this.context.service, reader, this);
      if (response instanceof Promise) {
        this.running++;
        response.then(
          (late) => {
            this.running--;
            this.answerGet(requestId, late);
          },
          (error) => this.refused(requestId, error),
        );
      } else {
        this.answerGet(requestId, response);
      }
    } catch (error) {
      this.writeError(OPCODE.ERROR, requestId, asKvError(error));
    }
  }

  private answerGet(requestId: number, response: GetResponse): void {
    if (this.gone) return;
    if (this.output.queuedBytes >= 2 * this.context.config.maxQueuedBytesPerConnection) {
      this.writeError(OPCODE.ERROR, requestId, slowReader());
    } else {
      const start = beginFrame(this.out, OPCODE.RESULT, requestId);
      try {
        writeGot(this.out, response);
        this.endAnswer(start, requestId, false);
      } catch (error) {
        this.takeBack(start, requestId, asKvError(error));
      }
    }
    this.flushSoon();
  }

  private write(requestId: number, reader: ByteReader): void {
    try {
      if (this.leaving !== undefined) throw this.leaving;
      const result = answerWrite(this.context.service, reader, this);
      this.running++;
      result.then(
        (done) => this.answerWrite(requestId, done),
        (error) => this.refused(requestId, error),
      );
    } catch (error) {
      this.writeError(OPCODE.ERROR, requestId, asKvError(error));
    }
  }

  private answerWrite(requestId: number, result: CommandResult): void {
    this.running--;
    if (this.gone) return;
    const start = beginFrame(this.out, OPCODE.RESULT, requestId);
    try {
      encodeResult(result, this.out);
      this.endAnswer(start, requestId, true);
    } catch (error) {
      this.takeBack(
        start,
        requestId,
        new KvError('INTERNAL', asKvError(error).message, { maybeApplied: true }),
      );
    }
    this.flushSoon();
  }

  private other(opcode: number, requestId: number, reader: ByteReader): void {
    try {
      if (this.leaving !== undefined) throw this.leaving;
      const openStream = streamOf(opcode);
      if (openStream !== undefined) {
        if (this.streams.has(requestId)) {
          throw new KvError('PROTOCOL', `request ${requestId} is a stream that has not ended`);
        }
        const limit = this.context.config.maxRequestsPerConnection;
        if (this.streams.size >= limit) {
          throw new KvError('OVERLOADED', `all ${limit} streams of this connection are in use`);
        }
        const stream = openStream(this, requestId, reader);
        this.streams.set(requestId, stream);
        stream.start();
        return;
      }
      const answer = answerAdmin(this.context.service, opcode, reader, this, this.socket.localAddress);
      this.running++;
      answer.then(
        (write) => {
          this.running--;
          if (this.gone) return;
          const start = beginFrame(this.out, OPCODE.RESULT, requestId);
          try {
            write(this.out);
            this.endAnswer(start, requestId, false);
          } catch (error) {
            this.takeBack(start, requestId, asKvError(error));
          }
          this.flushSoon();
        },
        (error) => this.refused(requestId, error),
      );
    } catch (error) {
      this.writeError(OPCODE.ERROR, requestId, asKvError(error));
    }
  }

  private refused(requestId: number, error: unknown): void {
    this.running--;
    if (this.gone) return;
    this.writeError(OPCODE.ERROR, requestId, asKvError(error));
    this.flushSoon();
  }

  /** Longest frame that the client takes. */
  get maxFrameBytes(): number {
    return this.clientMaxFrameBytes;
  }

  endStreamFrame(start: number): number | undefined {
    const sizeBytes = endFrame(this.out, start);
    if (sizeBytes + FRAME_HEADER_BYTES <= this.clientMaxFrameBytes) return sizeBytes;
    this.out.truncate(start);
    return undefined;
  }

  /** Closes an answer; one that is longer than the client takes becomes an error. */
  private endAnswer(start: number, requestId: number, maybeApplied: boolean): void {
    if (this.endStreamFrame(start) !== undefined) return;
    this.writeError(OPCODE.ERROR, requestId, longAnswer(this.clientMaxFrameBytes, maybeApplied));
  }

  /** Replaces an answer that could not be encoded by an error. */
  private takeBack(start: number, requestId: number, error: KvError): void {
    this.out.truncate(start);
    this.writeError(OPCODE.ERROR, requestId, error);
  }

  writeError(opcode: number, requestId: number, error: KvError): void {
    const start = beginFrame(this.out, opcode, requestId);
    encodeError(this.out, error);
    endFrame(this.out, start);
  }

  /** A stream has written its STREAM_END. */
  streamEnded(requestId: number): void {
    this.streams.delete(requestId);
    this.flushSoon();
  }

  /** The output leaves at the end of this turn. */
  flushSoon(): void {
    if (this.flushScheduled || this.reading) return;
    this.flushScheduled = true;
    this.context.ports.timers.soon(this.flushLater);
  }

  private endTurn(): void {
    this.flushScheduled = false;
    if (this.gone) return;
    this.output.flush();
    if (this.paused) this.readFrames();
    if (this.streamsHeld && this.hasRoom) {
      this.streamsHeld = false;
      for (const stream of this.streams.values()) stream.roomAgain();
    }
    if (this.leaving !== undefined && this.running === 0 && !this.ending && !this.gone) {
      const { message } = this.leaving;
      this.ending = true;
      this.output.end(() => this.destroy(message));
    }
  }
}
