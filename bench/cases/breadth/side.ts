/** What a side of a comparison offers: a table from the titles of rows to their work. */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

export const HOST = '127.0.0.1';
export const USER = { user: 'bench', password: 'only-on-loopback' };
export const HOUR_MS = 3_600_000;

/** What a side's process is told. */
export interface Place {
  /** The side's own, empty directory. */
  readonly directory: string;
  /** The folder `build/esm` of the measured build. */
  readonly bundles: string;
  /** The folder of `kvorum certs init`. */
  readonly certs: string;
  readonly scale: number;
  /** The client ports of the side's first server, and the processes of all its servers. */
  readonly ports: readonly number[];
  readonly pids: number[];
}

export interface Work {
  /** Makes one call, and throws if the answer is wrong. `n` counts the row's calls. */
  call(n: number, caller: number): Promise<unknown>;
  /** Default: 1. */
  readonly callers?: number;
  /** Runs untimed before every call. REQUIRES: one caller. */
  prepare?(n: number): unknown;
  /** Verifies what the calls have written, after the last round. */
  check?(): Promise<unknown>;
}

/** Sides with the same title are compared. A row's function sets it up, and must not rely on other rows. */
export type Rows = Record<string, () => Work | Promise<Work>>;

export function must(isRight: boolean): void {
  if (!isRight) throw new Error('an answer is wrong');
}

/** @param limit What the product accepts at most. */
export const scaled = ({ scale }: Place, size: number, limit = Number.POSITIVE_INFINITY): number =>
  Math.min(limit, Math.ceil(size * scale));

export const times = <T>(count: number, make: (n: number) => T): T[] =>
  Array.from({ length: count }, (_, n) => make(n));

export async function countOf(items: AsyncIterable<unknown>): Promise<number> {
  let count = 0;
  for await (const _ of items) count++;
  return count;
}

export const randomText = (length: number): string => randomBytes(length).toString('base64').slice(0, length);

export const bundleUrl = ({ bundles }: Place, name: string): string =>
  pathToFileURL(join(bundles, `${name}.js`)).href;

export const certificateOf = (certs: string, name: 'client-root' | 'node-shared') => ({
  caFile: join(certs, 'ca.pem'),
  certFile: join(certs, `${name}.pem`),
  keyFile: join(certs, `${name}-key.pem`),
});
