/** Recognizes the keys of jobs among any keys, as an import, a restore or an audit meets them. */
import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import { STRING_BREAK, STRING_TAG, stringParts } from '../../foundation/encoding/tuple_layout.ts';
import { textIn } from './job_keys.ts';

const QUEUE_START = stringParts(['queue']) + STRING_TAG;
/** A job has exactly one of these. */
export const STATE_SECTIONS: readonly string[] = ['active', 'dead', 'delayed', 'line', 'ready'];
const JOB_SECTIONS = [...STATE_SECTIONS, 'again', 'lapsed', 'notes', 'place', 'slot', 'value'];

interface JobKey {
  readonly section: string;
  /** Equal for all keys of one job. */
  readonly job: string;
}

/** Recognizes the key of a job in any queue, below any prefix. */
export function jobKeyOf(key: Uint8Array | string, value: Uint8Array | string): JobKey | undefined {
  if (key.at(-1) !== (typeof key === 'string' ? '\0' : 0)) return undefined;
  const latin1 = (data: Uint8Array | string): string => Buffer.from(data).toString('latin1');
  const text = latin1(key);
  // The name of a queue or a job may be "queue", too.
  for (let at = text.indexOf(QUEUE_START); at >= 0; at = text.indexOf(QUEUE_START, at + 1)) {
    const nameEnd = text.indexOf(STRING_BREAK, at + QUEUE_START.length) + 1;
    const [section = '', ...rest] = text.slice(nameEnd + 1, -1).split(STRING_BREAK, 6);
    const isWaiting = section === 'ready' || section === 'delayed' || section === 'line';
    if (nameEnd === 0 || !JOB_SECTIONS.includes(section)) continue;
    if (isWaiting ? rest.length < 2 || rest.length > 4 : rest.length !== 1) continue;
    const id = section === 'slot' ? latin1(textIn(tryParseJson(Buffer.from(value))) ?? '') : rest.at(-1);
    return { section, job: text.slice(0, nameEnd) + id };
  }
  return undefined;
}
