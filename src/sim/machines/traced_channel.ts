/**
 * Wraps a store's channel and records every call and its outcome in the trace. Requests and responses pass
 * through unchanged.
 */

import {
  firstKeyOf,
  type Interceptor,
  interceptChannel,
  type KeyCall,
  type RequestOf,
} from '../../client/channel_wrappers.ts';
import type { Channel } from '../../client/types/channel.ts';
import { KvError } from '../../foundation/errors.ts';
import { isBytes } from '../../foundation/is_object.ts';
import type { AnswerOf } from '../../service/calls.ts';
import type { Lane, Trace } from '../core/trace.ts';
import {
  describeCommand,
  describeGet,
  describeGetResponse,
  describeRange,
  describeRangeResponse,
  describeResult,
  describeScan,
  describeScanResponse,
} from './call_text.ts';

const TEXTS: {
  readonly [Name in KeyCall]: [(request: RequestOf<Name>) => string, (answer: AnswerOf<Name>) => string];
} = {
  write: [describeCommand, describeResult],
  get: [describeGet, describeGetResponse],
  scan: [describeScan, describeScanResponse],
  range: [describeRange, describeRangeResponse],
};

const sizeOf = (request: RequestOf<KeyCall>): number =>
  (isBytes(request) ? request : firstKeyOf(request)).length;

export function tracedChannel(channel: Channel, trace: Trace, lane: Lane): Channel {
  let calls = 0;
  const traceCall: Interceptor = async (name, request, options, proceed) => {
    const [describeRequest, describeAnswer] = TEXTS[name];
    const text = trace.recording ? describeRequest(request) : undefined;
    const pending = proceed(options);
    const call = ++calls;
    trace.add('invoke', lane, name, sizeOf(request), undefined, call, text);
    try {
      const answer = await pending;
      const done = text === undefined ? undefined : `${text}: ${describeAnswer(answer)}`;
      trace.add('ok', lane, name, 0, undefined, call, done);
      return answer;
    } catch (error) {
      const code = error instanceof KvError ? error.code : 'error';
      const unknown = error instanceof KvError && error.maybeApplied;
      const outcome = text === undefined ? undefined : `${text}: ${code}`;
      trace.add(unknown ? 'info' : 'fail', lane, code, 0, undefined, call, outcome);
      throw error;
    }
  };
  return interceptChannel(channel, traceCall, {
    watch(request, options) {
      trace.add('invoke', lane, 'watch');
      return channel.watch(request, options);
    },
  });
}
