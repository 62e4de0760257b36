/** The view of one role: its rights on keys, and its admin actions. */
import { useState } from 'preact/hooks';
import { showKey } from '../bytes.ts';
import { hasCode, rest } from '../rest.tsx';
import { Button, type Column, Field, KeyText, Table } from '../ui/controls.tsx';
import { deletion, ROOT, removal, useChange, useNames } from './accounts.tsx';
import { type Grant, queryOf, type Selection, selectionOf, typedSelection } from './grants.ts';
import {
  ItemHeading,
  nameText,
  POLL_MS,
  Problem,
  pathOf,
  type Question,
  Section,
  useCurrent,
  useRows,
} from './parts.tsx';

const PERMISSIONS: Readonly<Record<string, string>> = {
  read: 'Read',
  write: 'Write',
  readwrite: 'Read and write',
};
const SCOPES = { prefix: 'Keys with a prefix', key: 'One key', range: 'A range', all: 'All keys' };
const ACTIONS: Readonly<Record<string, string>> = {
  members: 'change the members and move the leader',
  users: 'manage users and roles, and so obtain any right on keys',
  backup: 'copy the whole store',
  compaction: 'drop history',
  quotas: 'set and list quotas',
  alarms: 'raise and clear alarms',
  maintenance: 'compute hashes of the store',
  replica: 'keep a live copy of the whole store',
};

const options = (labels: Readonly<Record<string, string>>) =>
  Object.entries(labels).map(([value, label]) => (
    <option key={value} value={value}>
      {label}
    </option>
  ));

function GrantFields() {
  const [scope, setScope] = useState<keyof typeof SCOPES>('prefix');
  return (
    <>
      <Field label="Permission">
        <select name="permission">{options(PERMISSIONS)}</select>
      </Field>
      <Field label="Applies to">
        <select name="scope" onChange={(event) => setScope(event.currentTarget.value as typeof scope)}>
          {options(SCOPES)}
        </select>
      </Field>
      {scope !== 'all' && (
        <Field label={{ prefix: 'Prefix', key: 'Key', range: 'First key' }[scope]}>
          <input name="key" class="mono" autocomplete="off" autocapitalize="off" required />
        </Field>
      )}
      {scope === 'range' && (
        <Field label="End, exclusive (empty for none)">
          <input name="end" class="mono" autocomplete="off" autocapitalize="off" />
        </Field>
      )}
      <p class="muted">This replaces a right of the role on exactly the same keys.</p>
    </>
  );
}

export function Keys({ of: { scope, key, end } }: { readonly of: Selection }) {
  if (scope === 'all') return <>all keys</>;
  return (
    <>
      <span class="muted">{scope === 'range' ? 'from' : scope === 'tuples' ? 'tuples below' : scope}</span>{' '}
      <KeyText of={key} />
      {scope === 'range' && <span class="muted">{end ? ' to before ' : ' on'}</span>}
      {scope === 'range' && <KeyText of={end} />}
    </>
  );
}

export function RoleView({ name }: { readonly name: string }) {
  const { data, error, reload } = useCurrent(
    (signal) => rest<{ grants: Grant[]; actions: string[] }>('GET', pathOf('roles', name), { signal }),
    [name],
    POLL_MS,
  );
  const mayManage = useNames('role').data !== undefined;
  const { dialog, ask } = useChange(reload);
  const { rows, pager } = useRows('rights', data?.grants);
  const change = async (method: string, path: readonly string[], keys?: Selection) =>
    rest(method, pathOf('roles', name, ...path), { query: keys ? queryOf(keys) : {} });
  const button = (text: string, question: Question, label?: string) =>
    mayManage && (
      <Button writes kind={label ? 'quiet' : undefined} aria-label={label} onClick={() => ask(question)}>
        {text}
      </Button>
    );
  const granting: Question = {
    title: `Grant a right to ${nameText(name)}`,
    action: 'Grant',
    children: <GrantFields />,
    async onSubmit(fields) {
      const text = (field: string): string => String(fields.get(field) ?? '');
      const keys = typedSelection(text('scope') as Selection['scope'], text('key'), text('end'));
      return change('PUT', ['grants', text('permission')], keys);
    },
  };
  const revoking = (grant: Grant) =>
    removal(
      'Revoke this right?',
      'Revoke',
      <>
        {PERMISSIONS[grant.permission]}: <Keys of={selectionOf(grant)} />
      </>,
      () => change('DELETE', ['grants', grant.permission], selectionOf(grant)),
    );
  const grantColumns: Column<Grant>[] = [
    { title: 'Keys', cell: (grant) => <Keys of={selectionOf(grant)} /> },
    { title: 'Permission', cell: ({ permission }) => PERMISSIONS[permission] },
    {
      title: 'Actions',
      kind: 'actions',
      cell: (grant) =>
        button('Revoke', revoking(grant), `Revoke ${showKey(selectionOf(grant).key) || 'all keys'}`),
    },
  ];
  const allowing: Question = {
    title: `Grant an admin action to ${nameText(name)}`,
    action: 'Grant',
    children: (
      <Field label="Action">
        <select name="action" required>
          <option value="">Choose…</option>
          {options(
            Object.fromEntries(
              Object.entries(ACTIONS).map(([action, text]) => [action, `${action}: ${text}`]),
            ),
          )}
        </select>
      </Field>
    ),
    onSubmit: (fields) => change('PUT', ['actions', String(fields.get('action'))]),
  };
  const forbidding = (action: string) =>
    removal(
      `Revoke the action ${action}?`,
      'Revoke',
      `The role no longer lets its users ${ACTIONS[action]}.`,
      () => change('DELETE', ['actions', action]),
    );
  const actionColumns: Column<string>[] = [
    { title: 'Action', cell: (action) => action },
    { title: 'Lets a user', cell: (action) => <span class="muted">{ACTIONS[action]}</span> },
    {
      title: 'Actions',
      kind: 'actions',
      cell: (action) => button('Revoke', forbidding(action), `Revoke ${action}`),
    },
  ];
  const isRoot = name === ROOT;
  return (
    <>
      <ItemHeading path="users" list="Roles" name={nameText(name)}>
        {data && button('Delete role', deletion('role', name, 'Its users lose its rights at once.'))}
      </ItemHeading>
      {isRoot && <p class="card empty">The role root allows everything.</p>}
      {!(isRoot && hasCode(error, 'ROLE_NOT_FOUND')) && (
        <Problem error={error}>
          Seeing a role that is not yours needs the admin action “users” or the role root.
        </Problem>
      )}
      {data && !isRoot && (
        <>
          <Section title="Rights on keys" aside={button('Grant right', granting)}>
            <Table
              label="Rights on keys"
              columns={grantColumns}
              rows={rows}
              id={(grant) => JSON.stringify(grant)}
              empty="No rights on keys."
            />
            {pager}
          </Section>
          <Section title="Admin actions" aside={button('Grant action', allowing)}>
            <Table
              label="Admin actions"
              columns={actionColumns}
              rows={data.actions}
              id={(action) => action}
              empty="No admin actions."
            />
          </Section>
        </>
      )}
      {dialog}
    </>
  );
}
