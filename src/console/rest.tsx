/**
 * The console's only way to the store: REST requests, with the token of this tab.
 *
 * Invariants:
 * - Paths are relative to the page, so no request leaves its origin or a proxy's path prefix.
 * - A read-only console sends no write.
 * - A request may take any time while the node answers probes, and fails once it does not.
 */

export interface KeyRange {
  readonly startBase64: string;
  readonly endBase64: string;
}

/** The answer of `GET /v1/whoami`. */
export interface Caller {
  /** Empty if no login is needed. */
  readonly user: string;
  readonly roles: readonly string[];
  readonly readable: readonly KeyRange[];
  readonly writable: readonly KeyRange[];
  readonly remainingMs?: number;
}

/** The state of this tab. The frame renders again on `onChange`. */
export const session = {
  caller: undefined as Caller | undefined,
  needsLogin: false,
  /** The last probe got no response from the node. */
  isUnreachable: false,
  /** Counts logins and changes of the caller's rights, so that views load again after one. */
  epoch: 0,
  onChange: (): void => undefined,
};

export function isReadOnly(): boolean {
  const { mode } = document.documentElement.dataset;
  return mode === 'auto' ? !session.caller?.user : mode !== 'read-write';
}

export class RestError extends Error {
  /** 0 if no response arrived. */
  readonly status: number;
  readonly code: string;

  constructor(status: number, code: string, message: string) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

export const hasCode = (error: unknown, code: string): boolean =>
  error instanceof RestError && error.code === code;

export interface RequestOptions {
  /** Undefined parameters are left out. */
  readonly query?: Readonly<Record<string, string | number | boolean | undefined>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array<ArrayBuffer>;
  readonly json?: unknown;
  readonly signal?: AbortSignal | undefined;
}

const TOKEN = `kvorum token ${location.pathname}`;
let renewAtMs = Number.POSITIVE_INFINITY;
let isChangingLogin = false;
/** Longer than a node waits for a leader. */
const PROBE_MS = 7_000;
/** Aborts all pending requests when a probe times out. */
let silence = new AbortController();
const DOUBT = '; the change may have been applied';
const noResponse = (doubt = ''): RestError =>
  new RestError(0, 'UNAVAILABLE', `the node does not respond${doubt}`);

/** Whether a write that failed may have been applied, or may still be. */
export const isInDoubt = (error: unknown): boolean => error instanceof Error && error.message.includes(DOUBT);

function askForLogin(): void {
  session.needsLogin = true;
  session.onChange();
}

/** Carries the name of a user who has logged out, because a hidden tab asks no node. */
const logouts = new BroadcastChannel(TOKEN);
logouts.onmessage = ({ data: user }) => user === session.caller?.user && hasToken() && askForLogin();

/**
 * @param path without `/v1/`
 * @throws RestError unless the status is 2xx
 */
export async function send(method: string, path: string, options: RequestOptions = {}): Promise<Response> {
  const isWrite = method !== 'GET' && path !== 'login' && path !== 'logout';
  if (isWrite && isReadOnly()) throw new RestError(403, 'PERMISSION_DENIED', 'this console is read-only');
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(options.query ?? {}))
    if (value !== undefined) query.set(name, String(value));
  // The browser copies an array on the page's thread, and a blob elsewhere.
  const bytes = options.body && new Blob([options.body]);
  const token = sessionStorage.getItem(TOKEN);
  const response = await fetch(`v1/${path}${query.size > 0 ? '?' : ''}${query}`, {
    method,
    cache: 'no-store',
    headers: {
      'x-requested-with': 'console',
      ...(token !== null && { authorization: `Bearer ${token}` }),
      ...options.headers,
    },
    body: options.json === undefined ? (bytes ?? null) : JSON.stringify(options.json),
    signal: AbortSignal.any(options.signal ? [options.signal, silence.signal] : [silence.signal]),
  }).catch(() => {
    throw noResponse(isWrite ? DOUBT : '');
  });
  if (response.ok) return response;
  // A proxy answers in its own format.
  const problem: Record<string, unknown> = await response.json().catch(() => ({}));
  if (response.status >= 502 && problem['code'] === undefined) throw noResponse(isWrite ? DOUBT : '');
  if (response.status === 401 && !isChangingLogin && token === sessionStorage.getItem(TOKEN)) askForLogin();
  const detail = problem['detail'] ?? problem['message'] ?? `the response has status ${response.status}`;
  const doubt = problem['maybeApplied'] === true ? DOUBT : '';
  throw new RestError(response.status, String(problem['code']), `${detail}${doubt}`);
}

/** Like `send`, and returns the JSON of the response. */
export async function rest<T>(method: string, path: string, options?: RequestOptions): Promise<T> {
  return (await send(method, path, options)).json();
}

/** A cheap read that tells whether the node responds. A suspended node accepts requests, and answers none. */
async function probe<T>(path: string, headers = {}): Promise<T> {
  const signal = AbortSignal.timeout(PROBE_MS);
  let isUnreachable = false;
  try {
    return await rest<T>('GET', path, { headers, signal });
  } catch (error) {
    isUnreachable = error instanceof RestError && error.status === 0;
    throw error;
  } finally {
    if (signal.aborted && isUnreachable) {
      silence.abort(noResponse());
      silence = new AbortController();
    }
    const hasChanged = session.isUnreachable !== isUnreachable;
    session.isUnreachable = isUnreachable;
    if (hasChanged) session.onChange();
  }
}

const rightsOf = (caller: Caller): string => JSON.stringify({ ...caller, remainingMs: 0 });

/** Asks who the caller is, and what it may do. */
export async function identify(): Promise<void> {
  const { epoch } = session;
  const caller = await probe<Caller>('whoami');
  // A login has overtaken this answer.
  if (epoch !== session.epoch) return;
  renewAtMs = Math.min(renewAtMs, Date.now() + (caller.remainingMs ?? Number.POSITIVE_INFINITY) / 2);
  if (session.caller && rightsOf(session.caller) !== rightsOf(caller)) session.epoch++;
  else if (session.caller && !session.needsLogin) return;
  session.caller = caller;
  session.needsLogin = false;
  session.onChange();
}

/** @param authorization Default: the current token, which is renewed. */
export async function logIn(authorization?: string): Promise<void> {
  const headers = authorization === undefined ? {} : { authorization };
  sessionStorage.setItem(TOKEN, (await rest<{ token: string }>('POST', 'login', { headers })).token);
  if (authorization !== undefined) session.epoch++;
  renewAtMs = Number.POSITIVE_INFINITY;
  await identify();
  session.onChange();
}

/** Runs a change that ends this tab's login and logs in again. A poll in between opens no login dialog. */
export function changeLogin(work: () => Promise<void>): Promise<void> {
  isChangingLogin = true;
  return work().finally(() => {
    isChangingLogin = false;
  });
}

export const hasToken = (): boolean => sessionStorage.getItem(TOKEN) !== null;

/** Ends the user's tokens on the nodes, because a duplicated tab has a copy. */
export async function logOut(): Promise<void> {
  await changeLogin(async () => {
    await send('POST', 'logout').catch((error: RestError) => {
      const hasEnded = error.status === 401 || error.code === 'AUTH_NOT_ENABLED';
      if (!hasEnded) throw new Error(`you may still be logged in: ${error.message}`);
    });
  });
  sessionStorage.removeItem(TOKEN);
  logouts.postMessage(session.caller?.user);
  location.reload();
}

/** Goes on without a login if authentication has been disabled. */
export async function skipLoginIfDisabled(): Promise<void> {
  // The expired token would count as a failed login.
  if ((await probe<{ enabled: boolean }>('auth', { authorization: '' })).enabled) return;
  sessionStorage.removeItem(TOKEN);
  await identify();
}

/** Called when the user is active. A JWT needs this; the node extends its other tokens on each use. */
export function renewIfDue(): void {
  if (Date.now() < renewAtMs || session.needsLogin) return;
  renewAtMs = Number.POSITIVE_INFINITY;
  // The old token serves until it expires, and then the login appears.
  logIn().catch(() => undefined);
}
