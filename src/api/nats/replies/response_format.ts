/** The two response formats for NATS calls: the binary client protocol, and the REST door's JSON. */

import { ByteWriter } from '../../../wire/bytes/varint.ts';
import { writeBatch } from '../../../wire/client/client_codec.ts';
import { asKvError, encodeError } from '../../../wire/error_codec.ts';
import type { WatchBatch } from '../../../wire/messages/messages.ts';
import { eventJson } from '../../rest/routing/entry_json.ts';
import { problemOf } from '../../rest/routing/problem.ts';
import { JSON_TYPE } from '../../rest/routing/route.ts';
import type { BatchEncoder } from '../../tcp/stream_output.ts';
import { splitByRevision } from '../../watch_batches.ts';
import type { Headers } from './call_headers.ts';

export interface ResponseFormat {
  /** Headers sent with every response that has a body. */
  readonly headers: Headers | undefined;
  readonly batches: BatchEncoder;
  errorBody(error: unknown): Uint8Array;
}

export const BINARY_FORMAT: ResponseFormat = {
  headers: undefined,
  batches: { split: splitByRevision, write: writeBatch, fill: 1 / 2 },
  errorBody(error) {
    const out = new ByteWriter();
    encodeError(out, asKvError(error));
    return out.finish();
  },
};

export const JSON_FORMAT: ResponseFormat = {
  headers: { 'Content-Type': JSON_TYPE },
  // JSON escaping can expand one byte to six.
  batches: { split: splitByRevision, write: writeJsonBatch, fill: 1 / 8 },
  errorBody: (error) => Buffer.from(JSON.stringify(problemOf(error).body)),
};

function writeJsonBatch(
  out: ByteWriter,
  { revision, events }: WatchBatch,
  from: number,
  to: number,
  partial: boolean,
): void {
  const json = { revision, ...(partial && { partial }), events: events.slice(from, to).map(eventJson) };
  out.raw(Buffer.from(JSON.stringify(json)));
}
