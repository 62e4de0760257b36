/**
 * The web console's frame: navigation, routes and login.
 *
 * In src/console/, a `.tsx` file runs only in a browser. A `.ts` file uses no DOM, and is tested under Node.
 *
 * It needs a browser from 2024 or later. A login ends when the tab is closed, or hidden for
 * `node.tokenTtlMs`. Writing a key also needs the right to read it. A search in keys or values is
 * case-sensitive and reads the whole store. A restored key that was deleted returns without expiry or lease.
 *
 * Invariant: once a login has ended, the document holds no data. The view stays mounted outside it, so the
 * same user finds what was typed after the next login.
 */
import { type ComponentChildren, createPortal, render } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { keyOfText } from './bytes.ts';
import { drafts, href, pause, useAction, useLoad } from './hooks.tsx';
import { ClusterWarning } from './panels/cluster_view.tsx';
import {
  hasToken,
  identify,
  isReadOnly,
  logIn,
  logOut,
  renewIfDue,
  session,
  skipLoginIfDisabled,
} from './rest.tsx';
import { Badge, Button, ErrorLine, Field, Heading } from './ui/controls.tsx';
import { Dialog, showModal } from './ui/dialog.tsx';
import { VIEWS } from './views.tsx';

const IDENTIFY_MS = 2_000;

function Login() {
  const user = session.caller?.user;
  useEffect(() => {
    const abort = new AbortController();
    // The frame reports a node that does not respond, and the next poll tries again.
    const poll = (): void => void pause(IDENTIFY_MS, abort.signal).then(skipLoginIfDisabled).then(poll, poll);
    poll();
    return () => abort.abort();
  }, []);
  const submit = (fields: FormData) =>
    logIn(`Basic ${btoa(keyOfText(`${fields.get('user')}:${fields.get('password')}`))}`);
  return (
    <Dialog title="Log in" action="Log in" onSubmit={submit}>
      <p class="muted">
        {user ? 'Your login has expired. Log in again to continue.' : 'This store requires a login.'}
      </p>
      <Field label="User">
        <input name="user" autocomplete="username" autocapitalize="off" defaultValue={user ?? ''} required />
      </Field>
      <Field label="Password">
        <input name="password" type="password" autocomplete="current-password" required />
      </Field>
    </Dialog>
  );
}

function useHash(): string {
  const [hash, setHash] = useState(location.hash);
  useLayoutEffect(() => {
    window.onhashchange = () => setHash(location.hash);
  }, []);
  return hash;
}

/** Has its children in the document only while no login is needed. */
function WhileLoggedIn({ children }: { readonly children: ComponentChildren }) {
  const place = useRef<HTMLDivElement>(null);
  const [content] = useState(() => Object.assign(document.createElement('div'), { className: 'stack' }));
  useLayoutEffect(() => {
    if (session.needsLogin) return content.remove();
    place.current!.append(content);
    content.querySelectorAll('dialog').forEach(showModal);
  }, [session.needsLogin]);
  return (
    <>
      <div ref={place} />
      {createPortal(children, content)}
    </>
  );
}

function Frame() {
  const [, setChanges] = useState(0);
  session.onChange = () => setChanges((count) => count + 1);
  const { caller, needsLogin, isUnreachable } = session;
  const logout = useAction();
  const { error } = useLoad(identify, [], IDENTIFY_MS);
  const [, path, query] = /^#?\/?([^?]*)\??(.*)$/.exec(useHash()) ?? [];
  const view = path ? VIEWS.find((one) => one.path === path) : VIEWS[0];
  const main = useRef<HTMLElement>(null);
  useEffect(() => {
    document.title = `${view?.title ?? 'Not found'} · Kvorum`;
  }, [view]);
  const heading = <Heading title={view?.title ?? 'No such view'} />;
  return (
    <>
      <header>
        <Button class="skip" onClick={() => main.current?.focus()}>
          Skip to content
        </Button>
        <span class="brand">
          <img src="console/icon.svg" alt="" width="20" height="20" />
          Kvorum
        </span>
        <nav aria-label="Views">
          {VIEWS.map((one) => (
            <a key={one.path} href={href(one.path)} aria-current={one === view ? 'page' : undefined}>
              {one.title}
            </a>
          ))}
        </nav>
        <div class="row account">
          {caller && isReadOnly() && (
            <span title="The setting server.console decides this.">
              <Badge tone="warn">Read-only</Badge>
            </span>
          )}
          <span class="muted">{caller?.user || location.host}</span>
          {caller?.user && hasToken() && <Button onClick={() => logout.run(logOut)}>Log out</Button>}
        </div>
      </header>
      <main ref={main} tabIndex={-1} class="stack">
        <ErrorLine error={logout.error} />
        {caller && isUnreachable && (
          <p class="notice verdict bad" role="status">
            <strong>No connection</strong> What you see may be out of date.
          </p>
        )}
        {needsLogin && heading}
        <WhileLoggedIn>
          {(caller || error !== undefined) && view?.path !== 'cluster' && <ClusterWarning />}
          {caller && view ? (
            <view.Component key={caller.user} params={new URLSearchParams(query)} />
          ) : (
            heading
          )}
        </WhileLoggedIn>
        {!caller && !needsLogin && <ErrorLine error={error} />}
      </main>
      {needsLogin && <Login />}
    </>
  );
}

for (const type of ['keydown', 'pointerdown']) addEventListener(type, renewIfDue);
addEventListener('beforeunload', (event) => drafts.size > 0 && event.preventDefault());
document.body.replaceChildren();
render(<Frame />, document.body);
