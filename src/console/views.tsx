/** The console's views, in the order of its navigation. The first one is the default. */
import type { FunctionComponent } from 'preact';
import type { ViewProps } from './hooks.tsx';
import { KeysView } from './keys/keys_view.tsx';

export interface View {
  /** The route is `#/PATH`. */
  readonly path: string;
  readonly title: string;
  readonly Component: FunctionComponent<ViewProps>;
}

export const VIEWS: readonly View[] = [
  // The keys.
  { path: 'keys', title: 'Keys', Component: KeysView },
  // The store around them.
];
