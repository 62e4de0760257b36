/**
 * The store's side of one reader's mailbox. Executes requests through the service and sends the replies.
 *
 * Invariants:
 * - A reader's requests reach the service in order.
 * - A reader that has exited gets no replies. Its pending requests may still take effect.
 * - Replies that do not fit the ring go through the port, so the store never waits for a reader.
 */

import { type MessagePort, receiveMessageOnPort } from 'node:worker_threads';
import { REQUEST_SLAB_BYTES, Slab } from '../../foundation/encoding/slab.ts';
import { KvError } from '../../foundation/errors.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import { INTERNAL_IDENTITY } from '../../service/identity.ts';
import type { LocalService } from '../../service/service.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { readGet, readScan, writeGetResponse, writePage } from '../../wire/client/client_codec.ts';
import { encodeResult } from '../../wire/commands/result_codec.ts';
import { asKvError, encodeError } from '../../wire/error_codec.ts';
import type { GetResponse, ScanPageResponse } from '../../wire/messages/messages.ts';
import {
  isPortMessage,
  type Mailbox,
  type PortMessage,
  REPLY,
  REQUEST,
  requestTimeoutMs,
} from './mailbox.ts';

const WAKE: PortMessage = { type: 'wake' };

type Encode<T> = (response: T, writer: ByteWriter) => void;

const encodeGetResponse: Encode<GetResponse> = (response, writer) => writeGetResponse(writer, response);
const encodePage: Encode<ScanPageResponse> = (response, writer) => writePage(writer, response);

/** A write request whose command is still in the ring. */
interface RingWrite {
  readonly word: number;
  readonly id: number;
  readonly command: Uint8Array;
}

/** The calls that a reader thread makes on the store's thread. */
export type ReaderService = Pick<LocalService, 'write' | 'get' | 'scan'>;

export class MailboxServer {
  readonly #mailbox: Mailbox;
  readonly #port: MessagePort;
  readonly #service: ReaderService;
  /** Called for the first reply since the last `flush`, so that the owner schedules another. */
  readonly #onReplies: () => void;
  readonly #slab = new Slab(REQUEST_SLAB_BYTES);
  readonly #writer = new ByteWriter(1024);
  /** Large payloads received before their placeholder frames were read. */
  readonly #largeRequests: { kind: number; payload: Uint8Array }[] = [];
  #hasNewReplies = false;
  #ended = false;

  constructor(mailbox: Mailbox, port: MessagePort, service: ReaderService, onReplies: () => void) {
    this.#mailbox = mailbox;
    this.#port = port;
    this.#service = service;
    this.#onReplies = onReplies;
  }

  /** Handles a port message. Queues the payload of a large request. */
  handleMessage(message: unknown): void {
    if (isPortMessage(message) && message.type === 'large') this.#largeRequests.push(message);
  }

  /** Dispatches all requests in the ring and returns their count. */
  drain(): number {
    const { requests } = this.#mailbox;
    const writes: RingWrite[] = [];
    let count = 0;
    for (; !this.#ended && requests.next(); count++) {
      const { kind: word, id, payload } = requests;
      if ((word & 0xff) === REQUEST.WRITE) {
        writes.push({ word, id, command: payload });
        continue;
      }
      this.#executeWrites(writes.splice(0));
      if ((word & 0xff) === REQUEST.LARGE) this.#executeLarge(id);
      else this.#execute(word, id, this.#slab.copy(payload), false);
    }
    if (count === 0) return 0;
    this.#executeWrites(writes);
    requests.release();
    return count;
  }

  /** Wakes the reader if there are new replies. */
  flush(): void {
    if (!this.#hasNewReplies || this.#ended) return;
    this.#hasNewReplies = false;
    if (this.#mailbox.signalReplies()) this.#port.postMessage(WAKE);
  }

  /** Stops serving the reader and wakes it if it is blocked. */
  end(): void {
    this.#ended = true;
    this.#mailbox.signalReplies();
  }

  /** Executes consecutive writes as one log entry. The service retains them, so they leave the ring. */
  #executeWrites(writes: readonly RingWrite[]): void {
    for (let i = 0; i < writes.length; i++) {
      const { word, id, command } = writes[i]!;
      this.#execute(word, id, this.#slab.copyShared(command), i + 1 < writes.length);
    }
  }

  #executeLarge(id: number): void {
    while (this.#largeRequests.length === 0) {
      const received = receiveMessageOnPort(this.#port);
      if (received === undefined) {
        const error = new KvError('INTERNAL', 'missing payload for large request');
        this.#reply(REPLY.FAILED, id, error, encodeFailure);
        return;
      }
      this.handleMessage(received.message);
    }
    const { kind, payload } = this.#largeRequests.shift()!;
    this.#execute(kind, id, payload, false);
  }

  #execute(word: number, id: number, bytes: Uint8Array, moreFollow: boolean): void {
    const timeoutMs = requestTimeoutMs(word);
    try {
      switch (word & 0xff) {
        case REQUEST.WRITE:
          return this.#replyWhenSettled(
            id,
            this.#service.write(bytes, { timeoutMs, identity: INTERNAL_IDENTITY, moreFollow }),
            encodeResult,
          );
        case REQUEST.GET: {
          const response = this.#service.get(readGet(new ByteReader(bytes)), {
            timeoutMs,
            identity: INTERNAL_IDENTITY,
          });
          return this.#replyWhenSettled(id, response, encodeGetResponse);
        }
        case REQUEST.SCAN: {
          const response = this.#service.scan(readScan(new ByteReader(bytes)), {
            timeoutMs,
            identity: INTERNAL_IDENTITY,
          });
          return this.#replyWhenSettled(id, response, encodePage);
        }
        default:
          throw new KvError('PROTOCOL', `unknown request kind ${word & 0xff}`);
      }
    } catch (error) {
      this.#reply(REPLY.FAILED, id, error, encodeFailure);
    }
  }

  #replyWhenSettled<T extends CommandResult | GetResponse | ScanPageResponse>(
    id: number,
    response: T | Promise<T>,
    encode: Encode<T>,
  ): void {
    if (response instanceof Promise) {
      response.then(
        (value) => this.#reply(REPLY.OK, id, value, encode),
        (error) => this.#reply(REPLY.FAILED, id, error, encodeFailure),
      );
    } else {
      this.#reply(REPLY.OK, id, response, encode);
    }
  }

  #reply<T>(kind: number, id: number, response: T, encode: Encode<T>): void {
    if (this.#ended) return;
    const writer = this.#writer.reset();
    encode(response, writer);
    const payload = writer.view();
    const { replies } = this.#mailbox;
    if (!(payload.length <= replies.maxPayloadBytes && replies.push(kind, id, payload))) {
      const message: PortMessage = { type: 'reply', kind, id, payload: new Uint8Array(payload) };
      this.#port.postMessage(message);
    }
    if (!this.#hasNewReplies) {
      this.#hasNewReplies = true;
      this.#onReplies();
    }
  }
}

function encodeFailure(error: unknown, writer: ByteWriter): void {
  encodeError(writer, asKvError(error));
}
