/** Loads nodes that are shown a memory limit with callers of four kinds, and samples their memory. */
import { randomBytes, randomInt } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { KvError, messageOf } from '../../../src/foundation/errors.ts';
import { connect } from '../../../src/index.ts';
import { ProcessCluster } from '../../support/process_cluster.ts';
import { type LimitedNode, showLimit, startLimitedNode } from './limited_node.ts';

export const KINDS = ['put', 'get', 'scan', 'watch'] as const;
export type Kind = (typeof KINDS)[number];

export interface Cell {
  /** The Node.js program that runs the nodes. */
  readonly binary: string;
  readonly limitMib: number;
  readonly valueBytes: number;
  readonly seconds: number;
  /** They are divided evenly among the kinds. */
  readonly callers: number;
  readonly kinds: readonly Kind[];
  /** How many clients the callers share. */
  readonly clients: number;
  readonly members: number;
  /** Whether puts and gets use REST, with a connection for each caller. */
  readonly rest: boolean;
}

export interface CellResult {
  /** The highest sample of any member. */
  peakMib: number;
  /** The values that each kind has written or received. */
  readonly done: Record<Kind, number>;
  /** Failed calls, by kind and error. */
  readonly errors: Record<string, number>;
  /** Empty if the cell has passed. */
  readonly problems: string[];
}

const SAMPLE_MS = 10;
/** More than the caches hold under the small limits, so that reads reach the tables. */
const DATA_BYTES = 400e6;
const MAX_KEYS = 1e6;
/** A watcher follows one of this many prefixes. */
const GROUPS = 16;
const SCAN_ENTRIES = 20;
/** 256 callers of 8 MB queue for 2 GB. */
const TIMEOUT_MS = 60_000;

const prefixOf = (index: number): string => `${index % GROUPS}/`;
const keyOf = (index: number): string => `${prefixOf(index)}${index}`;

export async function runCell(cell: Cell): Promise<CellResult> {
  const done = { put: 0, get: 0, scan: 0, watch: 0 };
  const result: CellResult = { peakMib: 0, done, errors: {}, problems: [] };
  const directory = mkdtempSync(join(tmpdir(), 'kvorum-limit-'));
  const nodes: LimitedNode[] = [];
  const sampler = setInterval(() => {
    for (const node of nodes) result.peakMib = Math.max(result.peakMib, node.anonymousMib() ?? 0);
  }, SAMPLE_MS);
  try {
    const prefix = showLimit(join(directory, 'cgroup'), cell.limitMib, cell.binary);
    const cluster = await ProcessCluster.create(cell.members, directory, async (args) =>
      startLimitedNode(prefix, args),
    );
    const { endpoints } = cluster;
    for (const { id } of cluster.members) {
      const node = await cluster.start(id, { bootstrap: id === 1 ? [] : ['--join', endpoints[0]!] });
      nodes.push(node);
      await node.listening;
    }
    await load(cell, endpoints, result);
    if (nodes.some((node) => node.anonymousMib() === undefined)) result.problems.push('a node has ended');
  } finally {
    clearInterval(sampler);
    await Promise.all(nodes.map((node) => node.stop()));
    rmSync(directory, { recursive: true, force: true });
  }
  if (result.peakMib >= cell.limitMib) result.problems.push('above the limit');
  for (const kind of cell.kinds) if (done[kind] === 0) result.problems.push(`no ${kind} has succeeded`);
  return result;
}

async function load(cell: Cell, endpoints: string[], { done, errors }: CellResult): Promise<void> {
  const stores = await Promise.all(
    Array.from({ length: cell.clients }, () => connect({ endpoints, timeoutMs: TIMEOUT_MS })),
  );
  const value = randomBytes(cell.valueBytes);
  const keys = Math.min(MAX_KEYS, Math.ceil(DATA_BYTES / cell.valueBytes));
  let nextKey = 0;
  while (nextKey < GROUPS) await stores[0]!.put(keyOf(nextKey++), value);
  const writtenKey = (): string => keyOf(randomInt(Math.min(keys, GROUPS + done.put)));
  const end = new AbortController();
  const { signal } = end;
  setMaxListeners(0, signal);
  const overRest = async (key: string, request: RequestInit): Promise<true | undefined> => {
    const response = await fetch(`http://${endpoints[0]}/v1/kv/${key}`, { ...request, signal });
    await response.body?.pipeTo(new WritableStream());
    if (!response.ok && response.status !== 404) throw new Error(`status ${response.status}`);
    return response.ok || undefined;
  };
  const calls: Record<Kind, (store: (typeof stores)[number], caller: number) => Promise<void>> = {
    async put(store) {
      const key = keyOf(nextKey++ % keys);
      if (await (cell.rest ? overRest(key, { method: 'PUT', body: value }) : store.put(key, value)))
        done.put++;
    },
    async get(store) {
      if (await (cell.rest ? overRest(writtenKey(), {}) : store.get(writtenKey()))) done.get++;
    },
    async scan(store) {
      for await (const _ of store.scan({ start: writtenKey(), limit: SCAN_ENTRIES })) done.scan++;
    },
    async watch(store, caller) {
      for await (const _ of store.watch({ prefix: prefixOf(caller), signal })) done.watch++;
    },
  };
  const callers = Array.from({ length: cell.callers }, async (_, caller) => {
    // Watchers start first, so that they see the first puts.
    const kind = cell.kinds.at(-1 - Math.floor((caller * cell.kinds.length) / cell.callers))!;
    while (!signal.aborted) {
      await calls[kind](stores[caller % stores.length]!, caller).catch((error: unknown) => {
        const name = `${kind} ${error instanceof KvError ? error.code : messageOf(error)}`;
        if (!signal.aborted) errors[name] = (errors[name] ?? 0) + 1;
        return sleep(100);
      });
    }
  });
  await sleep(1000 * cell.seconds);
  // On a busy machine, the first call of a kind may still be in the queue.
  for (let ms = 0; ms < TIMEOUT_MS && cell.kinds.some((kind) => done[kind] === 0); ms += 1000)
    await sleep(1000);
  end.abort();
  await Promise.all([...stores.map((store) => store.close()), ...callers]);
}

export function describeCell(cell: Cell, { peakMib, done, errors, problems }: CellResult): string {
  const list = (counts: Record<string, number>): string =>
    Object.entries(counts)
      .map(([name, count]) => `${name} ${count}`)
      .join(', ');
  return [
    `limit ${cell.limitMib} MiB, values of ${cell.valueBytes} B, clients ${cell.clients}: peak ${peakMib} MiB`,
    list(done),
    `errors: ${list(errors) || 'none'}`,
    problems.length === 0 ? 'ok' : `FAILED: ${problems.join(', ')}`,
  ].join('; ');
}
