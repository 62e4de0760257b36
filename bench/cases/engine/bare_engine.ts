/**
 * Benchmarks Kvorum's storage engine without the consensus, service and promise layers, as an upper bound for
 * the public API. It opens a closed store's directory and sees only flushed data, not writes that exist only
 * in the log.
 */

import { realPorts } from '../../../src/foundation/real_ports.ts';
import { keyAfter } from '../../../src/foundation/record.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { storedKey, USER_SPACE_END, USER_SPACE_START } from '../../../src/kv/model/keyspace.ts';
import { type NodeStorage, openStorage } from '../../../src/node/directory/node_storage.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { kvorumConfig } from '../../peers/engines/kvorum.ts';
import type { ScanTotals } from '../../peers/engines/peer.ts';
import type { Dataset } from './data.ts';
import { type TimedRun, toTimedRun } from './timed_run.ts';

const OPS_PER_CLOCK_READ = 32;
const LATEST_REVISION = Number.MAX_SAFE_INTEGER;
const PAGE_RECORDS = 1_000;
const PAGE_BYTES = 1024 * 1024;

export class BareEngine {
  readonly note = 'the engine alone, no log, no promises';
  readonly #storage: NodeStorage;
  /** Reusable buffer for a stored key. The engine does not retain it. */
  readonly #key = storedKey(new Uint8Array(16));

  private constructor(storage: NodeStorage) {
    this.#storage = storage;
  }

  static async open(path: string): Promise<BareEngine> {
    const storage = await openStorage({
      disk: new NodeDisk(),
      path,
      config: parseConfig(kvorumConfig('os')),
      ports: realPorts(),
      create: () => Promise.reject(new Error(`there is no store in ${path}`)),
    });
    return new BareEngine(storage);
  }

  #toStoredKey(key: Buffer): Uint8Array {
    this.#key.set(key, 1);
    return this.#key;
  }

  /** Reads the keys of `data` for `seconds`. Returns the measurement and the number of keys found. */
  async get(data: Dataset, first: number, seconds: number): Promise<{ stretch: TimedRun; found: number }> {
    const { engine } = this.#storage;
    const startedMs = performance.now();
    const endMs = startedMs + seconds * 1_000;
    let found = 0;
    let n = first;
    let now = startedMs;
    while (now < endMs) {
      for (const end = n + OPS_PER_CLOCK_READ; n < end; n++) {
        const result = engine.get(this.#toStoredKey(data.keys.at(n)), LATEST_REVISION);
        const record = result instanceof Promise ? await result : result;
        if (record === undefined) continue;
        data.check(n, record.value);
        found++;
      }
      now = performance.now();
    }
    return { stretch: toTimedRun(n - first, startedMs, now), found };
  }

  async scan(): Promise<ScanTotals> {
    let entries = 0;
    let bytes = 0;
    let start: Uint8Array | undefined = USER_SPACE_START;
    while (start !== undefined) {
      const page = await this.#storage.engine.scan({
        start,
        end: USER_SPACE_END,
        revision: LATEST_REVISION,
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
