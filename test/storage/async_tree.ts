/**
 * Wraps a synchronous tree to make it asynchronous. Every read returns a promise, and pages are small. Tests
 * can delay or fail flushes.
 */

import {
  type AppliedState,
  copyRecord,
  type ScanPage,
  type ScanRequest,
  type StoredRecord,
  type VersionsRequest,
} from '../../src/foundation/record.ts';
import type { RecordPage } from '../../src/storage/record_list.ts';
import type { Run, Tree, TreeSnapshot, TreeStats } from '../../src/storage/tree.ts';

const PAGE_RECORDS = 7;

export class AsyncTree implements Tree {
  readonly kind = 'tables';
  readonly synchronous = false;
  /** Number of `get` calls. */
  gets = 0;
  /** Errors to inject. Each flush or checkpoint consumes one. */
  readonly failures: Error[] = [];
  /** Each flush awaits this promise before it starts. */
  gate: Promise<void> = Promise.resolve();
  /** The compaction backlog that the tree reports. */
  pressure = 0;
  readonly #tree: Tree;

  constructor(tree: Tree) {
    this.#tree = tree;
  }

  get durable(): AppliedState | undefined {
    return this.#tree.durable;
  }

  get(key: Uint8Array, revision: number): Promise<StoredRecord | undefined> {
    this.gets++;
    return inNextTurn(async () => {
      const record = await this.#tree.get(key, revision);
      return record === undefined ? undefined : copyRecord(record);
    });
  }

  mayContain(key: Uint8Array): boolean {
    return this.#tree.mayContain(key);
  }

  scan(request: ScanRequest): Promise<ScanPage> {
    return inNextTurn(async () => smallPage(await this.#tree.scan(request)));
  }

  versions(request: VersionsRequest): Promise<ScanPage> {
    return inNextTurn(async () => smallPage(await this.#tree.versions(request)));
  }

  async flush(run: Run, applied: AppliedState): Promise<void> {
    await this.gate;
    const failure = this.failures.shift();
    if (failure !== undefined) throw failure;
    await this.#tree.flush(run, applied);
  }

  async checkpoint(): Promise<void> {
    const failure = this.failures.shift();
    if (failure !== undefined) throw failure;
    await this.#tree.checkpoint();
  }

  get compactRevision(): number {
    return this.#tree.compactRevision;
  }

  compact(revision: number): void {
    this.#tree.compact(revision);
  }

  snapshot(): Promise<TreeSnapshot> {
    return this.#tree.snapshot();
  }

  install(applied: AppliedState, records: AsyncIterable<RecordPage>): Promise<void> {
    return this.#tree.install(applied, records);
  }

  stats(): TreeStats {
    return this.#tree.stats();
  }

  close(): Promise<void> {
    return this.#tree.close();
  }
}

/**
 * An asynchronous tree that also supports blocking reads, like Kvorum's own tables when their files are not
 * cached.
 */
export class ColdTree extends AsyncTree {
  readonly getNow: (key: Uint8Array, revision: number) => StoredRecord | undefined;
  scanNow: (request: ScanRequest) => ScanPage;
  /** Number of blocking reads. */
  blockingReads = 0;
  /** Key and value bytes: the total of all asynchronous scans, and the largest page of a blocking scan. */
  prefetchedBytes = 0;
  maxBlockingPageBytes = 0;

  constructor(tree: Tree) {
    super(tree);
    this.getNow = (key, revision) => {
      this.blockingReads++;
      return tree.getNow!(key, revision);
    };
    this.scanNow = (request) => {
      this.blockingReads++;
      const page = tree.scanNow!(request);
      this.maxBlockingPageBytes = Math.max(this.maxBlockingPageBytes, bytesOf(page));
      return page;
    };
  }

  override async scan(request: ScanRequest): Promise<ScanPage> {
    // The meter must not be charged for records that the small page drops.
    const page = await super.scan({ ...request, limit: Math.min(request.limit, PAGE_RECORDS) });
    this.prefetchedBytes += bytesOf(page);
    return page;
  }
}

function bytesOf({ records }: ScanPage): number {
  return records.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
}

/** Runs `ask` in the next event loop turn. */
async function inNextTurn<T>(ask: () => Promise<T>): Promise<T> {
  await new Promise((resolve) => setImmediate(resolve));
  return ask();
}

function smallPage(page: ScanPage): ScanPage {
  // Small pages, so that one request takes several rounds.
  const records = page.records.slice(0, PAGE_RECORDS).map(copyRecord);
  return { records, more: page.more || page.records.length > PAGE_RECORDS };
}
