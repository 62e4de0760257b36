/**
 * Writes the list of keys that a salvage has lost (`lost-keys.before-recovery-N`), so that the operator can
 * restore them from another source. The file has one JSON object on each line. A field that is not UTF-8 is
 * in base64, and its name ends in `Base64`.
 *
 *     {"key":KEY}                   a key that was deleted
 *     {"start":KEY,"end":KEY}       a range, without its end, in which keys of unknown names may be missing
 */
import { tryDecodeUtf8 } from '../../../foundation/encoding/byte_views.ts';
import { escapeJson } from '../../../foundation/observability/text_lines.ts';
import { compareKeys, laterKey } from '../../../foundation/record.ts';
import { counted } from '../../../foundation/wording/counted.ts';
import { USER_SPACE_START, userKey } from '../../../kv/model/keyspace.ts';
import type { DiskFile } from '../../../storage/disk/disk.ts';

function field(name: string, storedKey: Uint8Array): Record<string, string> {
  const key = userKey(storedKey);
  const text = tryDecodeUtf8(key);
  return text === undefined ? { [`${name}Base64`]: Buffer.from(key).toString('base64') } : { [name]: text };
}

export class LostKeys {
  readonly #file: DiskFile;
  #pending = '';
  #keys = 0;
  #ranges = 0;

  constructor(file: DiskFile) {
    this.#file = file;
  }

  get summary(): string {
    const keys = this.#keys === 0 ? [] : [counted(this.#keys, 'keys')];
    const ranges = this.#ranges === 0 ? [] : [`keys of unknown names in ${counted(this.#ranges, 'ranges')}`];
    return `damaged tables have cost ${[...keys, ...ranges].join(', and ') || 'history, but no key'}`;
  }

  addKey(key: Uint8Array): void {
    this.#keys++;
    this.#add(field('key', key));
  }

  /**
   * Records a key range in which damage may have destroyed keys. Leaves out any part of the range that holds
   * the store's internal keys instead of users' keys.
   */
  addRange(from: Uint8Array, end: Uint8Array): void {
    const start = laterKey(from, USER_SPACE_START);
    if (compareKeys(start, end) >= 0) return;
    this.#ranges++;
    this.#add({ ...field('start', start), ...field('end', end) });
  }

  #add(line: object): void {
    this.#pending += `${escapeJson(JSON.stringify(line))}\n`;
  }

  async write(): Promise<void> {
    if (this.#pending !== '') await this.#file.write([Buffer.from(this.#pending)], this.#file.sizeBytes());
    this.#pending = '';
  }
}
