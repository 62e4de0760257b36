/** Hooks that load from and write to the store, and the hash routes. */
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { session } from './rest.tsx';

export interface Loaded<T> {
  /** The last result for the current inputs. It stays while a reload runs or fails. */
  readonly data: T | undefined;
  readonly error: unknown;
  reload(): void;
}

/** Resolves after `ms`, and not before the tab is visible. Never resolves once aborted. */
export function pause(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const check = (): void => {
      if (document.hidden) document.addEventListener('visibilitychange', check, { once: true, signal });
      else if (!signal.aborted) resolve();
    };
    setTimeout(check, ms);
  });
}

/** Loads when `inputs` change, and then `everyMs` after each result while the tab is visible. */
export function useLoad<T>(
  load: (signal: AbortSignal) => Promise<T>,
  inputs: readonly (string | number | boolean | undefined)[],
  everyMs?: number,
): Loaded<T> {
  const id = JSON.stringify(inputs);
  const [state, setState] = useState<{ id?: string; data?: T | undefined; error?: unknown }>({});
  const [reloads, setReloads] = useState(0);
  const latest = useRef(load);
  latest.current = load;
  useEffect(() => {
    const abort = new AbortController();
    const { signal } = abort;
    void (async () => {
      for (;;) {
        // Polling with an expired token would count as failed logins.
        if (session.needsLogin) return;
        try {
          const data = await latest.current(signal);
          if (!signal.aborted) setState({ id, data });
        } catch (error) {
          if (!signal.aborted) setState((old) => ({ id, data: old.id === id ? old.data : undefined, error }));
        }
        if (everyMs === undefined) return;
        await pause(everyMs, signal);
      }
    })();
    return () => abort.abort();
  }, [id, reloads, everyMs, session.epoch, session.needsLogin]);
  const { data, error } = state.id === id ? state : { data: undefined, error: undefined };
  return { data, error, reload: () => setReloads((count) => count + 1) };
}

export interface Action {
  readonly isBusy: boolean;
  readonly error: unknown;
  /** Runs `work` unless an earlier one still runs, and keeps its error. */
  run(work: () => Promise<unknown>): Promise<void>;
}

export function useAction(): Action {
  const [state, setState] = useState<{ isBusy: boolean; error?: unknown }>({ isBusy: false });
  const isRunning = useRef(false);
  const run = async (work: () => Promise<unknown>): Promise<void> => {
    if (isRunning.current) return;
    isRunning.current = true;
    setState({ isBusy: true });
    try {
      await work();
      setState({ isBusy: false });
    } catch (error) {
      setState({ isBusy: false, error });
    }
    isRunning.current = false;
  };
  return { isBusy: state.isBusy, error: state.error, run };
}

/** Like `useState`, and kept in the browser's history, so that Back returns to it. */
export function useKept<T>(name: string, initial: T): [T, (value: T) => void] {
  const [value, setValue] = useState<T>(history.state?.[name] ?? initial);
  useLayoutEffect(
    () => history.replaceState({ ...history.state, [name]: value }, ''),
    [value, location.hash],
  );
  return [value, setValue];
}

/** A view gets the parameters of its route, `#/PATH?NAME=VALUE`. */
export interface ViewProps {
  readonly params: URLSearchParams;
}

export function href(path: string, params: Readonly<Record<string, string | undefined>> = {}): string {
  const given = Object.entries(params).filter((entry): entry is [string, string] => entry[1] !== undefined);
  return `#/${path}${given.length > 0 ? '?' : ''}${new URLSearchParams(given)}`.replaceAll('%2F', '/');
}

/** Holds a token for each draft that leaving the page would lose. */
export const drafts = new Set<object>();
