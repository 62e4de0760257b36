/** The ways of getting a store, each of which the adapters' outside suites run on. */
import { connect, open, type Store } from '../../../src/index.ts';
import { startThreeNodes } from '../../api/etcd/differential/servers.ts';
import { participant } from '../../embedded/processes/participants.ts';
import { temporaryDirectory } from '../../support/processes.ts';

/** No suite restarts a store, so none needs to wait for the disk. */
const config = { storage: { durability: 'os' } } as const;

/** Runs `work` with a new store, and cleans up afterwards. */
export type StoreSource = (work: (store: Store) => Promise<void>) => Promise<void>;

/** For a way that needs nothing but closing the store. */
export const opened =
  (start: () => Promise<Store>): StoreSource =>
  async (work) => {
    await using store = await start();
    await work(store);
  };

const onCluster: StoreSource = async (work) => {
  const servers = await startThreeNodes(config);
  const endpoints = servers.map(({ clientAddress }) => clientAddress);
  try {
    await opened(() => connect({ endpoints, timeoutMs: 60_000 }))(work);
  } finally {
    await Promise.all(servers.map((server) => server.stop()));
  }
};

const asGuest: StoreSource = async (work) => {
  const path = temporaryDirectory();
  const owner = await participant('stay', { path, config });
  try {
    await opened(() => open({ path, config, shared: true }))(work);
  } finally {
    await owner.stop();
  }
};

export const STORE_SOURCES: Readonly<Record<string, StoreSource>> = {
  embedded: opened(() => open({ path: temporaryDirectory(), config })),
  'a guest of another process': asGuest,
  'a client of three nodes': onCluster,
};
