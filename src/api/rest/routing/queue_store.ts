/**
 * A store for the queue's own code, in which every payload is a string: the shortened text of its value.
 * Parsed, a payload could take 30 times its size.
 *
 * Invariant: no route writes back a payload or a schedule that it has read through this store.
 */
import { plainView } from '../../../client/plain_view.ts';
import { decodeTuple } from '../../../client/requests/tuples.ts';
import { wrapped } from '../../../client/stored_value.ts';
import type { Store } from '../../../client/types/store_types.ts';
import { bufferOf } from '../../../foundation/byte_views.ts';
import { invalidArgument, shortened } from '../../../foundation/errors.ts';
import { isObject } from '../../../foundation/is_object.ts';
import { copyWithValue, type StoredRecord } from '../../../foundation/record.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import { parseRecord } from '../../../wire/queue/job_keys.ts';
import { storeAs } from './caller_store.ts';
import type { RoutedRequest } from './route.ts';

export const MAX_PAYLOAD_LENGTH = 2_000;
/** Enough of each end of a payload for the shortened text, at up to 3 bytes a character. */
const PREVIEW_END_BYTES = 2 * MAX_PAYLOAD_LENGTH;
/** The largest state is a dead job's, whose texts have 6,000 characters of up to 6 bytes. */
const MAX_STATE_BYTES = 40 * 1024;
const WRAPPER_START = JSON.stringify(wrapped(0n)).replace(/(?<="json":).*/, '');
const TYPES_START = ',"meta":{"values":';
const TYPES_END = ',"v":1}}';

export async function storeOf(call: Pick<RoutedRequest, 'api' | 'options'>): Promise<Store> {
  const { MAX_SCHEDULE_BYTES } = await import('../../../wire/queue/schedule_rule.ts');
  const shown = (record: StoredRecord): StoredRecord => {
    const section = decodeTuple(userKey(record.key))?.[2];
    const as = (json: unknown) => copyWithValue(record, Buffer.from(JSON.stringify(json)));
    if (section === 'value' || section === 'again') return as(previewOf(record.value));
    // The leader adds its times to a schedule.
    if (record.value.length > MAX_STATE_BYTES + (section === 'schedule' ? MAX_SCHEDULE_BYTES : 0))
      throw invalidArgument(
        `a key of the queue holds ${record.value.length} bytes instead of a job's state: the queue did not write it`,
      );
    const schedule = section === 'schedule' ? parseRecord(record.value) : undefined;
    if (!isObject(schedule) || schedule['payload'] === undefined) return record;
    return as({ ...schedule, payload: previewOf(Buffer.from(JSON.stringify(schedule['payload']))) });
  };
  return storeAs(call, { ofGet: shown, ofScan: shown });
}

function previewOf(payload: Uint8Array): string {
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
