/** The two response formats for NATS calls: the binary client protocol, and the REST door's JSON. */

import { ByteWriter } from '../../../wire/bytes/varint.ts';
import { writeBatch } from '../../../wire/client/client_codec.ts';
import { asKvError, encodeError } from '../../../wire/error_codec.ts';
import type { WatchBatch } from '../../../wire/messages/messages.ts';
import { eventJson } from '../../rest/routing/entry_json.ts';
import { problemOf } from '../../rest/routing/problem.ts';
import { JSON_TYPE } from '../../rest/routing/route.ts';
import type { BatchForm } from '../../tcp/stream_output.ts';
import { revisionsOf } from '../../watch_batches.ts';
import type { Headers } from './call_headers.ts';

export interface AnswerForm {
  /** Headers sent with every response that has a body. */
  readonly headers: Headers | undefined;
  readonly batches: BatchForm;
  errorBody(error: unknown): Uint8Array;
}

export const BYTES_FORM: AnswerForm = {
  headers: undefined,
  batches: { split: revisionsOf, write: writeBatch, fill: 1 / 2 },
  errorBody(error) {
    const out = new ByteWriter();
    encodeError(out, asKvError(error));
    return out.finish();
  },
};

export const JSON_FORM: AnswerForm = {
  headers: { 'Content-Type': JSON_TYPE },
  // JSON escaping can expand one byte to six.
  batches: { split: revisionsOf, write: writeJsonBatch, fill: 1 / 8 },
  errorBody: (error) => Buffer.from(JSON.stringify(problemOf(error).body)),
};

function writeJsonBatch(
  out: ByteWriter,
  { revision, events }: WatchBatch,
  from: number,
  to: number,
  partial: boolean,
): void {
  const shown = { revision, ...(partial && { partial }), events: events.slice(from, to).map(eventJson) };
  out.raw(Buffer.from(JSON.stringify(shown)));
}
