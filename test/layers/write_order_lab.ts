/** Runs a test of overlapping calls on a store with a disk, over TCP, or on a guest of a shared store. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { jsonCodec, open, type Store, startTestCluster } from '../../src/index.ts';
import { test } from '../support/suite.ts';

export type JsonStore = Store<unknown, unknown>;
/** @param reopen Opens the same data again, once the store is closed. */
type Body = (store: JsonStore, reopen: () => Promise<JsonStore>) => Promise<void>;

export function everywhere(title: string, body: Body): void {
  const codec = jsonCodec<unknown>();
  test(`${title}, embedded`, async () => {
    const path = mkdtempSync(join(tmpdir(), 'kvorum-order-'));
    const stores: JsonStore[] = [];
    const reopen = async (): Promise<JsonStore> => {
      stores.push(await open({ path, codec }));
      return stores.at(-1)!;
    };
    try {
      await body(await reopen(), reopen);
    } finally {
      for (const store of stores) await store.close();
      rmSync(path, { recursive: true });
    }
  });
  test(`${title}, over TCP`, async () => {
    await using cluster = await startTestCluster({ nodes: 1 });
    const connect = (): Promise<JsonStore> => cluster.connect({ codec, timeoutMs: 30_000 });
    await body(await connect(), connect);
  });
}

export function onGuest(title: string, body: (store: JsonStore) => Promise<void>): void {
  test(`${title}, on a guest`, async () => {
    const path = mkdtempSync(join(tmpdir(), 'kvorum-order-'));
    try {
      await using _owner = await open({ path, shared: true });
      await using guest = await open({ path, shared: true, codec: jsonCodec<unknown>() });
      await body(guest);
    } finally {
      rmSync(path, { recursive: true });
    }
  });
}
