/**
 * The watchers of a chaos round. Each watches all keys or one prefix throughout the round and records the
 * batches as they arrive. Some read slowly.
 *
 * A watch that falls behind the compacted revision ends with COMPACTED. It then restarts at the oldest
 * available revision, with a new record.
 */
import { KvError } from '../../../src/foundation/errors.ts';
import { userKey } from '../../../src/kv/model/keyspace.ts';
import type { WatcherRecord } from '../../sim/harness/events/observations.ts';
import { sleep } from '../../support/waiting.ts';
import { RecordedStore } from './recorded_store.ts';
import type { Recorder } from './recorder.ts';

const TIMEOUT_MS = 2_000;
const SLOW_READ_DELAY_MS = 120;
/** Prefixes assigned to the watchers in turn. The empty prefix covers the whole user key space. */
const PREFIXES = ['', 'r/', ''] as const;

export class Watchers {
  readonly #recorder: Recorder;
  readonly #stop = new AbortController();
  readonly #stores: RecordedStore[] = [];
  readonly #latest: number[] = [];
  #delaysDisabled = false;
  #done: Promise<unknown> = Promise.resolve();

  constructor(recorder: Recorder) {
    this.#recorder = recorder;
  }

  async start(count: number, endpoints: readonly string[]): Promise<void> {
    for (let number = 0; number < count; number++)
      this.#stores.push(await RecordedStore.connect(endpoints, `watcher-${number + 1}`, TIMEOUT_MS));
    this.#done = Promise.all(this.#stores.map((_, number) => this.#follow(number)));
    this.#done.catch(() => undefined);
  }

  /** Returns true if every watcher has received all events up to `revision`. */
  haveReached(revision: number): boolean {
    return this.#latest.every((latest) => latest >= revision);
  }

  get latest(): readonly number[] {
    return this.#latest;
  }

  /** Makes the slow watchers read at full speed. */
  disableDelays(): void {
    this.#delaysDisabled = true;
  }

  /** Stops all watches. Rejects if one of them failed earlier. */
  async stop(): Promise<void> {
    this.#stop.abort();
    await this.#done;
  }

  async close(): Promise<void> {
    this.#stop.abort();
    await Promise.all(this.#stores.map(({ store }) => store.close()));
  }

  async #follow(number: number): Promise<void> {
    this.#latest[number] = 0;
    const prefix = PREFIXES[number % PREFIXES.length]!;
    const slow = number % PREFIXES.length === 2;
    for (let fromRevision = 1; !this.#stop.signal.aborted;) {
      const record: WatcherRecord = {
        name: `watcher-${number + 1}/${fromRevision}`,
        start: prefix,
        end: prefix === '' ? undefined : prefixEnd(prefix),
        fromRevision,
        openedMs: this.#recorder.now(),
        seenRevision: 0,
        batches: [],
        ended: undefined,
      };
      this.#recorder.watchers.push(record);
      const compacted = await this.#watch(number, record, slow);
      fromRevision = compacted + 1;
    }
  }

  /** Watches until stopped. Returns the compacted revision if compaction ended the watch. */
  async #watch(number: number, record: WatcherRecord, slow: boolean): Promise<number> {
    const { signal } = this.#stop;
    const end = record.end === undefined ? Uint8Array.of(2) : toStoredKey(record.end);
    const request = {
      start: toStoredKey(record.start),
      end,
      fromRevision: record.fromRevision,
      prevKv: false,
    };
    const atMs = (): number => this.#recorder.now();
    try {
      for await (const { revision, events } of this.#stores[number]!.channel.watch(request, {
        signal,
        timeoutMs: undefined,
      })) {
        const seen = events.map(({ type, record: { key, value, modRevision, createRevision, version } }) => ({
          revision: modRevision,
          key: Buffer.from(userKey(key)).toString(),
          type,
          value: type === 'put' ? this.#recorder.name(value) : '',
          createRevision,
          version,
        }));
        record.batches.push({ atMs: atMs(), revision, events: seen });
        this.#latest[number] = revision;
        if (slow && !this.#delaysDisabled && !signal.aborted) await sleep(SLOW_READ_DELAY_MS * Math.random());
      }
      record.ended = {
        atMs: atMs(),
        how: signal.aborted ? 'cancelled' : 'silent',
        code: '',
        compactRevision: 0,
      };
      if (!signal.aborted) this.#recorder.failures.push(`${record.name} ended although nobody asked for it`);
      return 0;
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      const compactRevision = Number(error.details['compactRevision'] ?? 0);
      record.ended = { atMs: atMs(), how: 'error', code: error.code, compactRevision };
      if (error.code === 'COMPACTED' && compactRevision > 0) return compactRevision;
      // Opening a watch can time out, but an open watch has no time limit.
      if (!error.retryable)
        this.#recorder.failures.push(`${record.name} ended with ${error.code}: ${error.message}`);
      return record.batches.at(-1)?.revision ?? record.fromRevision - 1;
    }
  }
}

function toStoredKey(key: string): Uint8Array {
  return Buffer.from(`\x01${key}`);
}

/** Returns the first key after all keys with the given ASCII prefix. */
function prefixEnd(prefix: string): string {
  return prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1);
}
