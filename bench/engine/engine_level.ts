/**
 * Benchmarks Kvorum's storage engine without the consensus, service and promise layers, as an upper bound for
 * the public API. It opens a closed store's directory and sees only flushed data, not writes that exist only
 * in the log.
 */

import { parseConfig } from '../../src/config.ts';
import { storedKey, USER_SPACE_END, USER_SPACE_START } from '../../src/kv/model/keyspace.ts';
import { type NodeStorage, openStorage } from '../../src/node/directory/node_storage.ts';
import { realPorts } from '../../src/real_ports.ts';
import { keyAfter } from '../../src/record.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import type { Data } from './data.ts';
import type { Totals } from './peer.ts';
import { kvorumConfig } from './peers/kvorum.ts';
import { type Stretch, toStretch } from './stretch.ts';

const GROUP = 32;
const NEWEST = Number.MAX_SAFE_INTEGER;
const PAGE_RECORDS = 1_000;
const PAGE_BYTES = 1024 * 1024;

export class EngineLevel {
  readonly note = 'the engine alone, no log, no promises';
  readonly #storage: NodeStorage;
  /** Reusable buffer for a stored key. The engine does not retain it. */
  readonly #key = storedKey(new Uint8Array(16));

  private constructor(storage: NodeStorage) {
    this.#storage = storage;
  }

  static async open(path: string): Promise<EngineLevel> {
    const storage = await openStorage({
      disk: new NodeDisk(),
      path,
      config: parseConfig(kvorumConfig('os')),
      ports: realPorts(),
      create: () => Promise.reject(new Error(`there is no store in ${path}`)),
    });
    return new EngineLevel(storage);
  }

  #stored(key: Buffer): Uint8Array {
    this.#key.set(key, 1);
    return this.#key;
  }

  /** Reads the keys of `data` for `seconds`. Returns the measurement and the number of keys found. */
  async get(data: Data, first: number, seconds: number): Promise<{ stretch: Stretch; found: number }> {
    const { engine } = this.#storage;
    const startedMs = performance.now();
    const endMs = startedMs + seconds * 1_000;
    let found = 0;
    let n = first;
    let now = startedMs;
    while (now < endMs) {
      for (const end = n + GROUP; n < end; n++) {
        const answer = engine.get(this.#stored(data.keys.at(n)), NEWEST);
        const record = answer instanceof Promise ? await answer : answer;
        if (record === undefined) continue;
        data.check(n, record.value);
        found++;
      }
      now = performance.now();
    }
    return { stretch: toStretch(n - first, startedMs, now), found };
  }

  async scan(): Promise<Totals> {
    let entries = 0;
    let bytes = 0;
    let start: Uint8Array | undefined = USER_SPACE_START;
    while (start !== undefined) {
      const page = await this.#storage.engine.scan({
        start,
        end: USER_SPACE_END,
        revision: NEWEST,
        reverse: false,
        limit: PAGE_RECORDS,
        maxBytes: PAGE_BYTES,
        keysOnly: false,
      });
      entries += page.records.length;
      for (const { key, value } of page.records) bytes += key.length - 1 + value.length;
      const last = page.records.at(-1);
      start = page.more && last !== undefined ? keyAfter(last.key) : undefined;
    }
    return { entries, bytes };
  }

  close(): Promise<void> {
    return this.#storage.close();
  }
}
