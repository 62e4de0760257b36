/** Lists all dashboards and generates their JSON files. */
import { CAPACITY } from './capacity.ts';
import { CLIENTS } from './clients.ts';
import type { Dashboard } from './dashboard.ts';
import { grafanaJson } from './grafana_json.ts';
import { OVERVIEW } from './overview.ts';
import { RAFT } from './raft.ts';
import { STORAGE } from './storage.ts';

export const DASHBOARDS: readonly Dashboard[] = [OVERVIEW, RAFT, STORAGE, CLIENTS, CAPACITY];

/** Returns each dashboard's JSON text by file name, such as `overview.json`. */
export function dashboardFiles(): Map<string, string> {
  return new Map(DASHBOARDS.map((dashboard) => [`${dashboard.name}.json`, grafanaJson(dashboard)]));
}
