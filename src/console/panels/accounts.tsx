/** What the views of users and of roles share. */
import type { ComponentChildren } from 'preact';
import { keyOfText } from '../bytes.ts';
import { href } from '../hooks.tsx';
import { identify, logIn, rest } from '../rest.tsx';
import { Field } from '../ui/controls.tsx';
import { nameText, POLL_MS, pathOf, type Question, useCurrent, useQuestion } from './parts.tsx';

export const ROOT = 'root';
export type Kind = 'user' | 'role';

export const AccountLink = ({ kind, name }: { readonly kind: Kind; readonly name: string }) => (
  <a class="name" href={href('users', { [kind]: name })}>
    <bdi>{nameText(name)}</bdi>
  </a>
);

/** Only a caller who may manage users and roles gets the names. */
export const useNames = (kind: Kind) =>
  useCurrent(
    async (signal) => (await rest<Record<string, string[]>>('GET', `${kind}s`, { signal }))[`${kind}s`]!,
    [],
    POLL_MS,
  );

/** A change may affect the caller's own rights. */
export const useChange = (reload: () => void) =>
  useQuestion(() => {
    reload();
    // If this fails, so does the reload, which reports it.
    identify().catch(() => undefined);
  });

export const removal = (
  title: string,
  action: string,
  effect: ComponentChildren,
  onSubmit: Question['onSubmit'],
): Question => ({
  ...{ title, action, onSubmit },
  isDanger: true,
  children: <p>{effect}</p>,
});

export const deletion = (kind: Kind, name: string, effect: string): Question =>
  removal(`Delete ${kind} ${nameText(name)}?`, 'Delete', effect, async () => {
    await rest('DELETE', pathOf(`${kind}s`, name));
    location.assign(href('users'));
  });

export const PasswordFields = () => (
  <>
    <Field label="New password">
      <input name="password" type="password" autocomplete="new-password" required />
    </Field>
    <Field label="Repeat password">
      <input name="repeated" type="password" autocomplete="new-password" required />
    </Field>
  </>
);

export function passwordOf(fields: FormData): string {
  if (fields.get('password') === fields.get('repeated')) return String(fields.get('password'));
  throw new Error('the passwords do not match');
}

export const logInAs = (user: string, password: string) =>
  logIn(`Basic ${btoa(keyOfText(`${user}:${password}`))}`);
