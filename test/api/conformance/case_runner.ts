/**
 * Runs a conformance case through a door and formats the responses as short strings. Each run has its own
 * keys, leases and revisions.
 *
 * Cases omit the per-run key prefix and use small numbers as lease IDs. Revisions are relative: the first
 * write of a run has revision 1.
 */

import type { QuotaSettings } from '../../../src/client/types/maintenance_types.ts';
import type { KeySelection, RangeView } from '../../../src/client/types/store_types.ts';
import type { ErrorCode } from '../../../src/foundation/errors.ts';
import { sleep } from '../../support/waiting.ts';
import {
  type ApiClient,
  type ApiCompare,
  type ApiEntry,
  type ApiEvent,
  type ApiOperation,
  type ApiResponse,
  type ApiResult,
  type ApiWatch,
  ConformanceError,
} from './api_client.ts';

export type Request =
  | ApiOperation
  | { readonly type: 'compact'; readonly revision: number }
  | { readonly type: 'setQuota'; readonly prefix: string; readonly settings: QuotaSettings }
  | { readonly type: 'removeQuota'; readonly prefix: string }
  /** Lists the quotas after the usage of each has been counted. */
  | { readonly type: 'quotas' }
  | { readonly type: 'grant'; readonly lease: bigint; readonly ttlMs: number }
  | { readonly type: 'revoke' | 'keepAlive' | 'lease'; readonly lease: bigint }
  | { readonly type: 'leases' }
  | ({ readonly type: 'watch' } & ApiWatch);
/** A request and its expected formatted response. An error is written as `! CODE`. */
export type Step = readonly [Request, string];
export interface Case {
  readonly name: string;
  readonly steps: readonly Step[];
}

/** The key prefix, base revision and lease IDs that isolate a run. */
interface RunScope {
  readonly prefix: string;
  readonly base: number;
  readonly firstLease: bigint;
}

export class CaseRunner {
  readonly #revision: () => number;
  #runs = 0;

  /** @param revision Returns the store's revision. Called while no request is in flight. */
  constructor(revision: () => number) {
    this.#revision = revision;
  }

  /**
   * Returns the actual and expected response of each step. Steps that `door` does not support run through
   * `other`. Expected error codes are mapped to the codes that `door` reports.
   */
  async run(
    api: ApiClient,
    other: ApiClient,
    { steps }: Case,
  ): Promise<{ readonly said: string[]; readonly expected: string[] }> {
    const run = ++this.#runs;
    const names: RunScope = {
      prefix: `case ${run}/`,
      base: this.#revision(),
      firstLease: 1_000n * BigInt(run),
    };
    const said: string[] = [];
    for (const [request] of steps) {
      const asked = isQuotaRequest(request) && api.quotas === undefined ? other : api;
      said.push(await this.#runStep(asked, request, names));
    }
    const expected = steps.map(([, text]) =>
      text.startsWith('! ') ? `! ${api.reportedCode(text.slice(2) as ErrorCode)}` : text,
    );
    return { said, expected };
  }

  async #runStep(api: ApiClient, request: Request, names: RunScope): Promise<string> {
    try {
      return await runRequest(api, request, names);
    } catch (error) {
      if (!(error instanceof ConformanceError)) throw error;
      return `! ${error.code}`;
    }
  }
}

async function runRequest(api: ApiClient, request: Request, names: RunScope): Promise<string> {
  const { base, firstLease } = names;
  switch (request.type) {
    case 'compact':
      await api.compact(request.revision + base);
      return 'compacted';
    case 'setQuota':
    case 'removeQuota':
    case 'quotas':
      return runQuotaRequest(api, request, names);
    case 'grant':
      return `granted ${await api.grant(request.lease + firstLease, request.ttlMs)} ms`;
    case 'revoke':
      await api.revoke(request.lease + firstLease);
      return 'revoked';
    case 'keepAlive':
      await api.keepAlive(request.lease + firstLease);
      return 'kept';
    case 'lease': {
      const found = await api.lease(request.lease + firstLease);
      if (found === undefined) return 'no lease';
      return [`${found.ttlMs} ms`, ...found.keys.map((key) => formatKey(key, names))].join(' ');
    }
    case 'leases': {
      const own = (await api.leases()).filter((id) => id > firstLease && id < firstLease + 1_000n);
      return `leases ${own.map((id) => id - firstLease).join(' ')}`.trim();
    }
    case 'watch': {
      const { fromRevision, keys, prevKv, events } = request;
      const from = fromRevision + base;
      const seen = await api.watch({ keys: scopeKeys(keys, names), fromRevision: from, prevKv, events });
      return seen.map((event) => formatEvent(event, names)).join(', ');
    }
    default:
      return formatResponse(await api.run(scopeOperation(request, names)), names);
  }
}

type QuotaRequest = Request & { readonly type: 'setQuota' | 'removeQuota' | 'quotas' };

function isQuotaRequest({ type }: Request): boolean {
  return type === 'setQuota' || type === 'removeQuota' || type === 'quotas';
}

async function runQuotaRequest(
  { quotas }: ApiClient,
  request: QuotaRequest,
  names: RunScope,
): Promise<string> {
  if (quotas === undefined) throw new Error('no api to ask for quotas');
  switch (request.type) {
    case 'setQuota':
      await quotas.set(names.prefix + request.prefix, request.settings);
      return 'set';
    case 'removeQuota':
      await quotas.remove(names.prefix + request.prefix);
      return 'removed';
    case 'quotas': {
      let all = await quotas.list();
      while (!all.every(({ counted }) => counted)) {
        // Yield to the event loop. The embedded store responds within the same turn, so polling would starve
        // the count.
        await sleep(1);
        all = await quotas.list();
      }
      const own = all.filter(({ prefix }) => prefix.startsWith(names.prefix));
      return own.map((quota) => formatQuota(quota, names)).join(', ') || 'no quotas';
    }
  }
}

/**
 * Formats a quota as `p/ 2 of 3 keys, 10 of 100 bytes`. A limit of 0 means unlimited. The byte count excludes
 * the run's prefix.
 */
function formatQuota(
  {
    prefix,
    keys,
    maxKeys,
    bytes,
    maxBytes,
  }: Awaited<ReturnType<NonNullable<ApiClient['quotas']>['list']>>[number],
  names: RunScope,
): string {
  const own = bytes - keys * names.prefix.length;
  return `${formatKey(prefix, names)} ${keys} of ${maxKeys} keys, ${own} of ${maxBytes} bytes`;
}

function scopeOperation(operation: ApiOperation, names: RunScope): ApiOperation {
  switch (operation.type) {
    case 'put': {
      const { key, lease, ...rest } = operation;
      const put = { ...rest, key: scopeKey(key, names) };
      return lease === undefined ? put : { ...put, lease: lease + names.firstLease };
    }
    case 'delete':
      return { ...operation, keys: scopeKeys(operation.keys, names) };
    case 'range': {
      const { keys, view, revision, ...rest } = operation;
      const range = { ...rest, keys: scopeKeys(keys, names) };
      return {
        ...range,
        ...(view === undefined ? {} : { view: scopeView(view, names) }),
        ...(revision === undefined ? {} : { revision: revision + names.base }),
      };
    }
    case 'txn': {
      const inner = (one: ApiOperation): ApiOperation => scopeOperation(one, names);
      const compare = operation.compare.map((one) => scopeCompare(one, names));
      return { type: 'txn', compare, then: operation.then.map(inner), else: operation.else.map(inner) };
    }
  }
}

function scopeKey(key: string, { prefix }: RunScope): string {
  // The empty key gets no prefix.
  return key === '' ? '' : prefix + key;
}

function scopeKeys({ key, prefix, start, end }: KeySelection, names: RunScope): KeySelection {
  if (key !== undefined) return { key: scopeKey(String(key), names) };
  if (prefix !== undefined) return { prefix: names.prefix + String(prefix) };
  return { start: scopeKey(String(start), names), end: scopeKey(String(end), names) };
}

function scopeView(view: RangeView, { base }: RunScope): RangeView {
  const moved: Record<string, number> = {};
  for (const name of [
    'minModRevision',
    'maxModRevision',
    'minCreateRevision',
    'maxCreateRevision',
  ] as const) {
    const relative = view[name];
    if (relative !== undefined) moved[name] = relative + base;
  }
  return { ...view, ...moved };
}

function scopeCompare(compare: ApiCompare, names: RunScope): ApiCompare {
  const { key, end, prefix } = compare;
  const where = {
    ...(key === undefined ? {} : { key: scopeKey(key, names) }),
    ...(end === undefined ? {} : { end: scopeKey(end, names) }),
    ...(prefix === undefined ? {} : { prefix: names.prefix + prefix }),
  };
  const { op = '=' } = compare;
  const revision = (relative: number): number => (relative === 0 ? 0 : relative + names.base);
  if ('modRevision' in compare) return { ...where, op, modRevision: revision(compare.modRevision) };
  if ('createRevision' in compare) return { ...where, op, createRevision: revision(compare.createRevision) };
  if ('lease' in compare)
    return { ...where, op, lease: compare.lease === 0n ? 0n : compare.lease + names.firstLease };
  return 'version' in compare
    ? { ...where, op, version: compare.version }
    : { ...where, op, value: compare.value };
}

function formatResponse({ revision, result }: ApiResponse, names: RunScope): string {
  return `${formatResult(result, names)} @${revision - names.base}`;
}

function formatResult(result: ApiResult, names: RunScope): string {
  const was = (entries: readonly ApiEntry[]): string =>
    entries.length === 0 ? '' : ` was ${formatEntries(entries, names)}`;
  switch (result.type) {
    case 'put':
      return `put${was(result.previous === undefined ? [] : [result.previous])}`;
    case 'delete':
      return `deleted ${result.deleted}${was(result.previous)}`;
    case 'range': {
      const { entries, more, count } = result;
      return `[${formatEntries(entries, names)}] of ${count}${more ? ' more' : ''}`;
    }
    case 'txn':
      return `${result.succeeded ? 'yes' : 'no'} {${result.results.map((one) => formatResult(one, names)).join('; ')}}`;
  }
}

function formatEntries(entries: readonly ApiEntry[], names: RunScope): string {
  return entries.map((entry) => formatEntry(entry, names)).join(', ');
}

/**
 * Formats an entry as `a=1 c2m3v2` (create revision 2, mod revision 3, version 2), followed by its lease, if
 * any.
 */
function formatEntry(entry: Omit<ApiEntry, 'lease'> & { readonly lease?: bigint }, names: RunScope): string {
  const { key, value, createRevision, modRevision, version, lease = 0n } = entry;
  const created = createRevision === 0 ? 0 : createRevision - names.base;
  const attached = lease === 0n ? '' : ` L${lease - names.firstLease}`;
  return `${formatKey(key, names)}=${value} c${created}m${modRevision - names.base}v${version}${attached}`;
}

function formatKey(key: string, { prefix }: RunScope): string {
  if (!key.startsWith(prefix)) throw new Error(`the key ${key} is none of this run`);
  return key.slice(prefix.length);
}

function formatEvent({ type, entry, previous }: ApiEvent, names: RunScope): string {
  return `${type} ${formatEntry(entry, names)}${previous === undefined ? '' : ` was ${formatEntry(previous, names)}`}`;
}
