/** The console's views, in the order of its navigation. The first one is the default. */
import type { FunctionComponent } from 'preact';
import { CollectionsView } from './collections/collections_view.tsx';
import type { ViewProps } from './hooks.tsx';
import { KeysView } from './keys/keys_view.tsx';
import { CachesView } from './panels/caches_view.tsx';
import { ClusterView } from './panels/cluster_view.tsx';
import { LeasesView } from './panels/leases_view.tsx';
import { LocksView } from './panels/locks_view.tsx';
import { LogsView } from './panels/logs_view.tsx';
import { QueuesView } from './panels/queues_view.tsx';
import { UsersView } from './panels/users_view.tsx';

export interface View {
  /** The route is `#/PATH`. */
  readonly path: string;
  readonly title: string;
  readonly Component: FunctionComponent<ViewProps>;
}

export const VIEWS: readonly View[] = [
  // The data.
  { path: 'keys', title: 'Keys', Component: KeysView },
  { path: 'collections', title: 'Collections', Component: CollectionsView },
  { path: 'queues', title: 'Queues', Component: QueuesView },
  { path: 'logs', title: 'Logs', Component: LogsView },
  { path: 'caches', title: 'Caches', Component: CachesView },
  // The store around them.
  { path: 'cluster', title: 'Cluster', Component: ClusterView },
  { path: 'leases', title: 'Leases', Component: LeasesView },
  { path: 'locks', title: 'Locks', Component: LocksView },
  { path: 'users', title: 'Users', Component: UsersView },
];
