/**
 * Compares a tree's reads with reference models. The checks throw on wrong results and propagate the tree's
 * own errors.
 */
import * as assert from 'uvu/assert';
import {
  type AppliedState,
  compareRecords,
  copyRecord,
  FLAG_TOMBSTONE,
  keyAfter,
  type MaybePromise,
  type ScanPage,
  type ScanRequest,
  type StoredRecord,
  type VersionsRequest,
} from '../../../src/foundation/record.ts';
import type { Tree } from '../../../src/storage/tree.ts';
import { bytes } from '../../support/bytes.ts';
import { formatRecord, formatRecords, RecordModel } from '../record_model.ts';
import { keyNear } from './random_records.ts';

export const LAST_REVISION = Number.MAX_SAFE_INTEGER;
const NO_KEY = new Uint8Array(0);
const MAX_PAGES = 1_000_000;

export function stateAt(index: number): AppliedState {
  return {
    index,
    term: 1 + Math.floor(index / 3),
    state: bytes(`state ${index} `.repeat(1 + (index % 4))),
  };
}

/** Records the writes of each flush, so that a test can get the expected contents as of any flush. */
export class History {
  readonly #steps: { index: number; replaces: boolean; records: readonly StoredRecord[] }[] = [];
  readonly #models = new Map<number, RecordModel>();

  add(index: number, records: readonly StoredRecord[], replaces = false): void {
    this.#steps.push({ index, replaces, records });
  }

  /** Discards the flushes after `index`. An index of 0 discards all of them. */
  rollBack(index: number): void {
    while ((this.#steps.at(-1)?.index ?? 0) > index) this.#models.delete(this.#steps.pop()!.index);
  }

  get lastIndex(): number {
    return this.#steps.at(-1)?.index ?? 0;
  }

  /**
   * Returns the model as of `index`. If `fresh` is true, the model is not cached and the caller may modify
   * it.
   */
  modelAt(index: number, fresh = false): RecordModel {
    const known = fresh ? undefined : this.#models.get(index);
    if (known !== undefined) return known;
    assert.ok(index === 0 || this.#steps.some((step) => step.index === index), `no flush had index ${index}`);
    const model = new RecordModel();
    for (const step of this.#steps) {
      if (step.index > index) break;
      if (step.replaces) model.clear();
      for (const record of step.records) model.add(record);
    }
    if (!fresh) this.#models.set(index, model);
    return model;
  }
}

/**
 * Passes a read's result to `take` before other code can run, because its records may be views of reused
 * memory.
 */
async function mapResult<T, R>(answer: MaybePromise<T>, take: (value: T) => R): Promise<R> {
  return answer instanceof Promise ? take(await answer) : take(answer);
}

const isTombstone = (record: StoredRecord): boolean => (record.flags & FLAG_TOMBSTONE) !== 0;

const copyPage = (page: ScanPage): ScanPage => ({ records: page.records.map(copyRecord), more: page.more });

/**
 * Scans the request's whole range in pages of at most `limit` records. Uses `scanNow` if `now` is true and
 * the tree supports it.
 */
export async function scanToEnd(tree: Tree, request: ScanRequest, now = false): Promise<StoredRecord[]> {
  const records: StoredRecord[] = [];
  let rest = request;
  for (let pages = 0; pages < MAX_PAGES; pages++) {
    const page =
      now && tree.scanNow !== undefined
        ? copyPage(tree.scanNow(rest))
        : await mapResult(tree.scan(rest), copyPage);
    assert.ok(page.records.length <= request.limit, `${page.records.length} records, limit ${request.limit}`);
    records.push(...page.records);
    if (!page.more) return records;
    const last = page.records.at(-1);
    assert.ok(last !== undefined, 'a page that is not the last one must hold a record');
    rest = request.reverse ? { ...rest, end: last!.key } : { ...rest, start: keyAfter(last!.key) };
  }
  throw new Error('a scan without end');
}

/** Returns the records from all pages of `versions`. */
export async function versionsToEnd(tree: Tree, request: VersionsRequest): Promise<StoredRecord[]> {
  const records: StoredRecord[] = [];
  let rest = request;
  for (let pages = 0; pages < MAX_PAGES; pages++) {
    const page = await mapResult(tree.versions(rest), copyPage);
    assert.ok(page.records.length <= request.limit, `${page.records.length} records, limit ${request.limit}`);
    records.push(...page.records);
    if (!page.more) return records;
    const last = page.records.at(-1);
    assert.ok(last !== undefined, 'a page that is not the last one must hold a record');
    rest = { ...rest, after: { key: last!.key, modRevision: last!.modRevision } };
  }
  throw new Error('versions without end');
}

export async function allVersions(
  tree: Tree,
  limit = 1e9,
  maxBytes = LAST_REVISION,
): Promise<StoredRecord[]> {
  const bounds = { start: NO_KEY, end: undefined, after: undefined, limit, maxBytes };
  return versionsToEnd(tree, { ...bounds, minRevision: 0, maxRevision: LAST_REVISION });
}

function assertSameLists(actual: string[], expected: string[], what: string): void {
  if (actual.length === expected.length && actual.every((line, i) => line === expected[i])) return;
  const at = actual.findIndex((line, i) => line !== expected[i]);
  const from = at < 0 ? Math.min(actual.length, expected.length) : at;
  throw new Error(
    `${what}: ${actual.length} records, expected ${expected.length}; the first difference, at ${from}:\n  got      ${clip(actual[from])}\n  expected ${clip(expected[from])}`,
  );
}

const clip = (line: string | undefined): string =>
  line === undefined ? 'nothing' : line.length > 300 ? `${line.slice(0, 300)}...` : line;

/**
 * Asserts that `actual` is a valid compaction result: it is sorted, a subset of `written` and a superset of
 * `retained`.
 */
export function assertValidRecords(
  actual: readonly StoredRecord[],
  written: readonly StoredRecord[],
  retained: readonly StoredRecord[],
  what: string,
): void {
  for (let i = 1; i < actual.length; i++)
    if (compareRecords(actual[i - 1]!, actual[i]!) >= 0)
      throw new Error(
        `${what}: out of order: ${clip(formatRecord(actual[i - 1]))}, then ${clip(formatRecord(actual[i]))}`,
      );
  const known = new Set(formatRecords(written));
  const present = new Set(formatRecords(actual));
  for (const line of present)
    if (!known.has(line)) throw new Error(`${what}: was never written: ${clip(line)}`);
  for (const line of formatRecords(retained))
    if (!present.has(line)) throw new Error(`${what}: is lost: ${clip(line)}`);
}

/** Asserts that every method of reading the whole tree matches the model. */
export async function assertContent(
  tree: Tree,
  model: RecordModel,
  compactRevision: number,
  what: string,
): Promise<void> {
  assertValidRecords(
    await allVersions(tree),
    model.records,
    model.retained(compactRevision),
    `${what}, versions`,
  );
  for (const reverse of [false, true]) {
    const request = {
      start: NO_KEY,
      end: undefined,
      revision: LAST_REVISION,
      reverse,
      limit: 1e9,
      maxBytes: LAST_REVISION,
      keysOnly: false,
    };
    const expected = formatRecords(model.scan(request).records);
    assertSameLists(
      formatRecords(await scanToEnd(tree, request)),
      expected,
      `${what}, scan ${reverse ? 'down' : 'up'}`,
    );
  }
}

/**
 * Checks random reads at or above the compact revision. Each result must exactly match one of the models;
 * there are two while a flush is in flight. Tombstones at or below `compactRevision` may be missing.
 */
export class ReadChecker {
  readonly #tree: Tree;
  readonly #models: readonly RecordModel[];
  readonly #compactRevision: number;
  readonly #random: () => number;

  constructor(tree: Tree, models: readonly RecordModel[], compactRevision: number, random: () => number) {
    this.#tree = tree;
    this.#models = models;
    this.#compactRevision = compactRevision;
    this.#random = random;
  }

  async checkRandomReads(rounds: number): Promise<void> {
    for (let i = 0; i < rounds; i++) {
      await this.#get();
      await this.#get();
      if (this.#random() < 0.5) await this.#scan();
      if (this.#random() < 0.3) await this.#versions();
    }
  }

  #revision(): number {
    const to = this.#models.at(-1)!.revision;
    const from = Math.min(Math.max(1, this.#compactRevision), to);
    const kind = this.#random();
    if (kind < 0.4) return LAST_REVISION;
    if (kind < 0.5) return from;
    return from + Math.floor(this.#random() * (to - from + 1));
  }

  #key(): Uint8Array {
    return keyNear(this.#models.at(-1)!, this.#random);
  }

  /** Returns whether compaction is allowed to drop the record. */
  #isDroppable(record: StoredRecord): boolean {
    return isTombstone(record) && record.modRevision <= this.#compactRevision;
  }

  async #get(): Promise<void> {
    const key = this.#key();
    const revision = this.#revision();
    const wanted = this.#models.map((model) => model.get(key, revision));
    // During a flush, the read may see the state before or after it, depending on when the read completes.
    // The same applies to `getNow`, if the tree supports it.
    const now = this.#tree.getNow !== undefined && this.#random() < 0.4;
    const found = now
      ? formatRecord(this.#tree.getNow?.(key, revision))
      : await mapResult(this.#tree.get(key, revision), formatRecord);
    const isRight = wanted.some(
      (record) =>
        formatRecord(record) === found ||
        (found === 'none' && record !== undefined && this.#isDroppable(record)),
    );
    const where = `get ${Buffer.from(key.subarray(0, 80)).toString('latin1')} at ${revision}`;
    if (!isRight)
      throw new Error(
        `${where}:\n  got      ${clip(found)}\n  expected ${wanted.map((r) => clip(formatRecord(r))).join(' or ')}`,
      );
    if (found !== 'none')
      assert.ok(this.#tree.mayContain(key), `${where}: it is here, but mayContain says no`);
  }

  #range(): { start: Uint8Array; end: Uint8Array | undefined } {
    const all = this.#random() < 0.3;
    return {
      start: all ? NO_KEY : this.#key(),
      end: all || this.#random() < 0.2 ? undefined : this.#key(),
    };
  }

  async #scan(): Promise<void> {
    const random = this.#random;
    const request: ScanRequest = {
      ...this.#range(),
      revision: this.#revision(),
      reverse: random() < 0.5,
      limit: random() < 0.5 ? 1 + Math.floor(random() * 20) : 100_000,
      maxBytes: random() < 0.3 ? 1 + Math.floor(random() * 5_000) : LAST_REVISION,
      keysOnly: random() < 0.2,
      tombstones: random() < 0.2,
    };
    const where = `scan ${describe(request)}`;
    const whole = { ...request, limit: 1e9, maxBytes: LAST_REVISION };
    // During a flush, successive pages may see different states, so compare only one page with the models.
    if (this.#models.length > 1) return this.#singlePage(request, whole, where);
    const kept = (records: readonly StoredRecord[]): string[] =>
      formatRecords(records.filter((record) => !this.#isDroppable(record)));
    const pages = await scanToEnd(this.#tree, request, random() < 0.4);
    assertSameLists(kept(pages), kept(this.#models[0]!.scan(whole).records), where);
  }

  async #singlePage(request: ScanRequest, whole: ScanRequest, where: string): Promise<void> {
    const page = await mapResult(this.#tree.scan(request), copyPage);
    const problems: string[] = [];
    for (const model of this.#models) {
      let all = model.scan(whole).records;
      if (request.tombstones === true) all = all.filter((record) => !this.#isDroppable(record));
      const seen = page.records.filter((record) => !this.#isDroppable(record));
      const expected = page.more ? all.slice(0, seen.length) : all;
      try {
        assertSameLists(formatRecords(seen), formatRecords(expected), where);
        return;
      } catch (error) {
        problems.push(String(error));
      }
    }
    throw new Error(problems.join('\nnor\n'));
  }

  async #versions(): Promise<void> {
    const random = this.#random;
    const model = this.#models.at(-1)!;
    const some = model.records[Math.floor(random() * model.records.length)];
    const from = Math.floor(random() * (model.revision + 1));
    const request: VersionsRequest = {
      ...this.#range(),
      after:
        random() < 0.5 || some === undefined
          ? undefined
          : { key: random() < 0.5 ? some.key : this.#key(), modRevision: some.modRevision },
      minRevision: random() < 0.5 ? 0 : from,
      maxRevision: random() < 0.5 ? LAST_REVISION : Math.max(from, Math.floor(random() * model.revision)),
      limit: random() < 0.5 ? 1 + Math.floor(random() * 20) : 100_000,
      maxBytes: random() < 0.3 ? 1 + Math.floor(random() * 5_000) : LAST_REVISION,
    };
    const whole = { ...request, limit: 1e9, maxBytes: LAST_REVISION };
    const records = await versionsToEnd(this.#tree, request);
    const kept = new Set(this.#models[0]!.retained(this.#compactRevision));
    const required = this.#models[0]!.versions(whole).records.filter((record) => kept.has(record));
    assertValidRecords(records, model.versions(whole).records, required, `versions ${describe(request)}`);
  }
}

function describe(request: object): string {
  return JSON.stringify(request, (_, value: unknown) => {
    if (!(value instanceof Uint8Array)) return value;
    return value.length > 60 ? `${value.length} B` : Buffer.from(value).toString('latin1');
  });
}
