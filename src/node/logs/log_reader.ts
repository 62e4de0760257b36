/** Reads the keys of one log for the leader, all at one revision. */

import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import { nextTurn } from '../../foundation/pacing/turns.ts';
import type { Timers } from '../../foundation/ports.ts';
import { keyAfter, type ScanPage, type StoredRecord } from '../../foundation/record.ts';
import { type Parts, QueueKeys } from '../../layer_rules/queue/job_keys.ts';
import type { Engine } from '../../storage/engine/engine_port.ts';

const FIRST_PAGE_KEYS = 16;
const PAGE_KEYS = 1_000;
const PAGE_BYTES = 1024 * 1024;

/** A key, as a copy. */
export interface LogKey extends Pick<StoredRecord, 'createRevision' | 'modRevision' | 'expiresAtMs'> {
  readonly parts: Parts;
  /** Undefined for an entry. */
  readonly value: unknown;
}

export interface LogSource {
  readonly engine: Engine;
  readonly timers: Timers;
  /** As `logOf` returns it. */
  readonly prefix: string;
  readonly revision: number;
}

export const positionOf = ({ parts }: LogKey): string => `${parts[1]}-${parts[2]}`;

export class LogReader {
  readonly keys: QueueKeys;
  readonly revision: number;
  readonly #engine: Engine;
  readonly #timers: Timers;

  constructor({ engine, timers, prefix, revision }: LogSource) {
    this.keys = new QueueKeys(Buffer.from(prefix, 'latin1'));
    this.revision = revision;
    this.#engine = engine;
    this.#timers = timers;
  }

  #copy(record: StoredRecord, parts: Parts): LogKey {
    const { createRevision, modRevision, expiresAtMs } = record;
    const value = parts[0] === 'entry' ? undefined : tryParseJson(record.value);
    return { parts, value, createRevision, modRevision, expiresAtMs };
  }

  async get(parts: Parts): Promise<LogKey | undefined> {
    const record = await this.#engine.get(this.keys.key(parts), this.revision, true);
    return record && this.#copy(record, parts);
  }

  #page(section: string, start: Uint8Array | undefined, limit: number, reverse: boolean) {
    const range = this.keys.range(section);
    const copied = ({ records, more }: ScanPage) => ({
      found: records.map((record) => this.#copy(record, this.keys.partsOf(record.key))),
      next: more ? keyAfter(records.at(-1)!.key) : undefined,
    });
    const page = this.#engine.scan({
      start: start ?? range.start,
      end: range.end,
      revision: this.revision,
      reverse,
      limit,
      maxBytes: PAGE_BYTES,
      keysOnly: section === 'entry',
    });
    return page instanceof Promise ? page.then(copied) : copied(page);
  }

  async last(section: string): Promise<LogKey | undefined> {
    return (await this.#page(section, undefined, 1, true)).found[0];
  }

  /** Passes the keys of a section to `take` until it returns false, and returns the key that it refused. */
  async takeWhile(section: string, take: (key: LogKey) => boolean): Promise<LogKey | undefined> {
    for (let start: Uint8Array | undefined; ;) {
      const { found, next } = await this.#page(section, start, start ? PAGE_KEYS : FIRST_PAGE_KEYS, false);
      const refused = found.find((key) => !take(key));
      if (refused !== undefined || next === undefined) return refused;
      if (start !== undefined) await nextTurn(this.#timers);
      start = next;
    }
  }
}
