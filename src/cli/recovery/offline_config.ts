/** Reads the node's settings as `kvorum serve` does, for the commands that replay its log offline. */
import { Option } from 'commander';
import type { OfflineConfig } from '../../node/offline/offline_store.ts';
import { readSettings } from '../config/setting_options.ts';
import { CONFIG_VARIABLE } from '../config/variables.ts';

export interface ConfigFlag {
  readonly config?: string;
}

export const configOption = (): Option =>
  new Option('--config <file>', "the node's settings, for its storage and limits sections").env(
    CONFIG_VARIABLE,
  );

/** @throws KvError CONFIG_INVALID */
export async function offlineConfig({ config: file }: ConfigFlag, tree = 'tables'): Promise<OfflineConfig> {
  const { config, given } = await readSettings({ tree, ...(file === undefined ? {} : { config: file }) });
  return { ...config, limitsAreKnown: file !== undefined || given.limits !== undefined };
}
