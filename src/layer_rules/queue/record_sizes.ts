/** Tells, without parsing it, whether a stored value can be a record that a queue has written. */
import { countJsonParts } from '../../wire/bytes/json_outline.ts';
import { MAX_GROUP_CONCURRENCY, MAX_ID_LENGTH, MAX_RESULT_BYTES } from './job_keys.ts';

/** The largest is a dead job's, whose texts have 6,000 characters of up to 6 bytes. */
export const MAX_STATE_BYTES = 40 * 1024;
/** These hold no error's text, and are read by the thousand. */
const BRIEF_SECTIONS: readonly unknown[] = [
  'active',
  'delayed',
  'due',
  'line',
  'place',
  'rate',
  'ready',
  'rules',
  'schedule',
  'slot',
];
const MAX_BRIEF_BYTES = 4 * 1024;
const MAX_PARTS = 100;
/** A character of an id takes up to three bytes. */
const MAX_SEATS_BYTES = MAX_GROUP_CONCURRENCY * (3 * MAX_ID_LENGTH + 4);

/** A result is JSON within a string, whose escapes may double it. */
const MAX_DONE_BYTES = 2 * MAX_RESULT_BYTES + MAX_BRIEF_BYTES;

function maxBytesOf(section: unknown): number {
  if (BRIEF_SECTIONS.includes(section)) return MAX_BRIEF_BYTES;
  return section === 'group' ? MAX_SEATS_BYTES : section === 'done' ? MAX_DONE_BYTES : MAX_STATE_BYTES;
}

/** REQUIRES: the record has no payload. */
export const fitsSection = (record: Uint8Array, section: unknown): boolean =>
  record.length <= maxBytesOf(section) && countJsonParts(record) <= MAX_PARTS;
