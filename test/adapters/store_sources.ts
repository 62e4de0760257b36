/** The ways of getting a store, each of which the adapters' outside suites run on. */
import { connect, open, type Store } from '../../src/index.ts';
import { localBasePort, startLocal, temporaryDirectory } from '../end_to_end/processes.ts';
import { participant } from '../processes/participants.ts';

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
  const { command, endpoints } = await startLocal(3, temporaryDirectory(), await localBasePort(3));
  try {
    await opened(() => connect({ endpoints }))(work);
  } finally {
    await command.stop();
  }
};

const asGuest: StoreSource = async (work) => {
  const path = temporaryDirectory();
  const owner = await participant('stay', { path });
  try {
    await opened(() => open({ path, shared: true }))(work);
  } finally {
    await owner.stop();
  }
};

export const STORE_SOURCES: Readonly<Record<string, StoreSource>> = {
  embedded: opened(() => open({ path: temporaryDirectory() })),
  'a guest of another process': asGuest,
  'a client of three nodes': onCluster,
};
