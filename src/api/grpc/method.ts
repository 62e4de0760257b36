/**
 * What a service of gRPC consists of, apart from how it is reached: the same methods serve gRPC (grpc_call.ts) and the JSON gateway (gateway/).
 */
import type { MaybePromise } from '../../record.ts';
import type { Identity } from '../../security/identity.ts';
import type { Caller } from '../../service/caller.ts';
import type { RequestContext } from '../../service/request_context.ts';
import type { AnswerRoom } from '../../service/service.ts';
import type { LongAnswer } from './long_answer.ts';
import {
  type AnyMessageType,
  type GenericMessage,
  genericOf,
  type MessageType,
} from './protobuf/message_type.ts';

/** Gives who calls; undefined: nobody is named. @throws KvError why the client's token is refused */
export type Asker = () => Identity | undefined;

/** What a method knows of the call beside its request. */
export interface CallContext {
  /** The first value of a metadata field (lower case); undefined when there is none. */
  metadata(name: string): string | undefined;
  /** Set where the client's token was looked at before the method began (services/context/caller_identity.ts). */
  asker?: Asker | undefined;
  /** What the client leaves us; undefined: no deadline. */
  readonly timeoutMs: number | undefined;
  /** The host by which the client has reached this node; undefined: not known. */
  readonly reachedAt?: string | undefined;
  readonly caller?: Caller | undefined;
  /** Its id and trace, where it has any. */
  readonly request?: RequestContext | undefined;
  /** Where large answers get their memory. */
  readonly room?: AnswerRoom | undefined;
  /** For what waits for others: aborts, with a KvError, when the client has gone away or the node is closing. */
  readonly signal: AbortSignal;
}

/** Where a streaming method's answers go. */
export interface StreamCall<Response> {
  readonly context: CallContext;
  /** False: send nothing more until `roomAgain`, what can wait. */
  readonly hasRoom: boolean;
  send(response: Response): void;
  /** Ends the call; nothing follows. */
  end(error?: unknown): void;
}

/** What a streaming method does with what its client sends. What these throw ends the call with that error. */
export interface StreamHandler<Request> {
  message(request: Request): void;
  /** The client sends nothing more. */
  clientEnded(): void;
  /** The call is over, by whatever: let go of everything. Called once, in any case. */
  over(): void;
  roomAgain(): void;
}

export interface UnaryMethod {
  readonly kind: 'unary';
  readonly name: string;
  readonly request: AnyMessageType;
  readonly response: AnyMessageType;
  /** Gives a message, or a LongAnswer. */
  handle(request: GenericMessage, context: CallContext): MaybePromise<object>;
  /** About how many bytes an answer takes, for methods whose answers may be large. */
  weigh?(response: object): number;
}
export interface StreamMethod {
  readonly kind: 'stream';
  readonly name: string;
  readonly request: AnyMessageType;
  readonly response: AnyMessageType;
  /** Whether the client sends a stream, too, or one request. */
  readonly clientStreams: boolean;
  open(call: StreamCall<object>): StreamHandler<GenericMessage>;
}
export type Method = UnaryMethod | StreamMethod;

export interface ServiceTable {
  /** With its package. */
  readonly name: string;
  readonly methods: readonly Method[];
}

export function unary<Request extends object, Response extends object>(
  name: string,
  request: MessageType<Request>,
  response: MessageType<Response>,
  handle: (request: Request, context: CallContext) => MaybePromise<Response | LongAnswer>,
  weigh?: (response: Response) => number,
): UnaryMethod {
  return {
    kind: 'unary',
    name,
    request,
    response,
    handle: (message, context) => handle(request.typed(message), context),
    ...(weigh === undefined ? undefined : { weigh: (message) => weigh(response.typed(genericOf(message))) }),
  };
}

export function streaming<Request extends object, Response extends object>(
  name: string,
  request: MessageType<Request>,
  response: MessageType<Response>,
  clientStreams: boolean,
  open: (call: StreamCall<Response>) => StreamHandler<Request>,
): StreamMethod {
  return {
    kind: 'stream',
    name,
    request,
    response,
    clientStreams,
    open(call) {
      const handler = open(call);
      return {
        message: (message) => handler.message(request.typed(message)),
        clientEnded: () => handler.clientEnded(),
        over: () => handler.over(),
        roomAgain: () => handler.roomAgain(),
      };
    },
  };
}
