/**
 * A channel for the queue's own code inside a node, which must not parse whatever users have stored. Every
 * payload is a string: the shortened text of its value. A record larger than any of its kind is null.
 *
 * Invariants:
 * - No route writes back a payload or a schedule that it has read through this channel.
 * - A long series of reads leaves event loop turns to other work.
 */
import { wrapChannel } from '../../../client/channel_wrappers.ts';
import { plainView, WRAPPER_START } from '../../../client/plain_view.ts';
import { decodeTuple } from '../../../client/requests/tuples.ts';
import type { Channel } from '../../../client/types/channel.ts';
import { bufferOf } from '../../../foundation/encoding/byte_views.ts';
import { invalidArgument, shortened } from '../../../foundation/errors.ts';
import type { TurnShare } from '../../../foundation/pacing/turns.ts';
import { copyWithValue, type MaybePromise, type StoredRecord } from '../../../foundation/record.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import { STATE_SECTIONS } from '../../../layer_rules/queue/job_of_key.ts';
import { fitsSection, MAX_STATE_BYTES } from '../../../layer_rules/queue/record_sizes.ts';
import { MAX_SCHEDULE_BYTES } from '../../../layer_rules/queue/schedule_rule.ts';
import { spanOfField } from '../../../wire/bytes/json_scanner.ts';
import { MAX_PAYLOAD_LENGTH } from './queue_names.ts';

/** Enough of each end of a payload for the shortened text, at up to 3 bytes a character. */
const PREVIEW_END_BYTES = 2 * MAX_PAYLOAD_LENGTH;
/** A damaged record of these spoils one job, group or schedule, and not its queue. */
const ITEM_SECTIONS: readonly unknown[] = [...STATE_SECTIONS, 'done', 'group', 'notes', 'ran', 'schedule'];
const NULL = Buffer.from('null');
const TYPES_START = ',"meta":{"values":';
const TYPES_END = ',"v":1}}';

/**
 * @param charge Is told of each value before it is parsed. It may throw.
 * @param viewBytes The length of the prefix of the view that the queues lie in.
 */
export function queueView(
  channel: Channel,
  share: TurnShare,
  charge?: (value: Uint8Array) => void,
  viewBytes = 0,
): Channel {
  const sectionOf = ({ key }: StoredRecord): unknown => decodeTuple(userKey(key).subarray(viewBytes))?.[2];
  const charged = (stored: StoredRecord): StoredRecord => {
    const record = shown(stored, sectionOf(stored));
    charge?.(record.value);
    return record;
  };
  const read = <T>(call: () => MaybePromise<T>, changes: (response: T) => Partial<T>): MaybePromise<T> => {
    const change = (response: T): T => ({ ...response, ...changes(response) });
    // A synchronous response is changed at once, so that concurrent reads do not all retain large values.
    return share.run(() => {
      const response = call();
      return response instanceof Promise ? response.then(change) : change(response);
    }) as MaybePromise<T>;
  };
  return wrapChannel(channel, {
    get: (...call) =>
      read(
        () => channel.get(...call),
        ({ record }) => ({ record: record && charged(record) }),
      ),
    scan: (request, options) =>
      read(
        () => channel.scan(request, options),
        ({ records }) => (request.keysOnly ? {} : { records: records.map(charged) }),
      ),
    // Moving jobs needs only a small part of their states, and goes on beside a damaged one.
    async range(request, options) {
      const response = await share.run(() => channel.range(request, options));
      return { ...response, records: response.records.map((record) => orNull(record, sectionOf(record))) };
    },
  });
}

/** @throws KvError INVALID_ARGUMENT */
function shown(record: StoredRecord, section: unknown): StoredRecord {
  const { value } = record;
  if (section === 'value' || section === 'again') return copyWithValue(record, previewJson(value));
  if (section === 'schedule') return copyWithValue(record, shownSchedule(value));
  if (value.length > MAX_STATE_BYTES && !ITEM_SECTIONS.includes(section))
    throw invalidArgument(
      `a key of the queue holds ${value.length} bytes instead of a job's state: the queue did not write it`,
    );
  return orNull(record, section);
}

const orNull = (record: StoredRecord, section: unknown): StoredRecord =>
  fitsSection(record.value, section) ? record : copyWithValue(record, NULL);

function shownSchedule(value: Uint8Array): Uint8Array {
  // The leader adds its times to a schedule.
  const span = value.length <= MAX_SCHEDULE_BYTES + MAX_STATE_BYTES && spanOfField(value, 'payload');
  if (!span) return NULL;
  const [head, tail] = [value.subarray(0, span[0]), value.subarray(span[1])];
  if (!fitsSection(Buffer.concat([head, tail]), 'schedule')) return NULL;
  return Buffer.concat([head, previewJson(value.subarray(...span)), tail]);
}

const previewJson = (payload: Uint8Array): Buffer => Buffer.from(JSON.stringify(previewOf(payload)));

export function previewOf(payload: Uint8Array): string {
  const isSmall = payload.length <= 2 * PREVIEW_END_BYTES;
  const bytes = isSmall ? bufferOf(plainView(payload).bytes) : unwrapped(bufferOf(payload));
  const text =
    bytes.length <= 2 * PREVIEW_END_BYTES
      ? bytes.toString()
      : bytes.toString('utf8', 0, PREVIEW_END_BYTES) +
        bytes.toString('utf8', bytes.length - PREVIEW_END_BYTES);
  return shortened(text, MAX_PAYLOAD_LENGTH);
}

/** Cuts the value out of a wrapper that `wrapped` has made, without parsing it. */
function unwrapped(bytes: Buffer): Buffer {
  if (bytes.toString('latin1', 0, WRAPPER_START.length) !== WRAPPER_START) return bytes;
  const hasTypes = bytes.toString('latin1', bytes.length - TYPES_END.length) === TYPES_END;
  return bytes.subarray(WRAPPER_START.length, hasTypes ? bytes.lastIndexOf(TYPES_START) : -1);
}
