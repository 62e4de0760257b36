/**
 * The view of users and roles, and of one user. role_view.tsx shows one role.
 *
 * Invariant: enabling authentication sets the password of root, so that it cannot lock the caller out.
 */

import { useState } from 'preact/hooks';
import { counted } from '../format.ts';
import { href, type ViewProps } from '../hooks.tsx';
import { changeLogin, hasCode, hasToken, rest, session } from '../rest.tsx';
import { Badge, Button, type Column, ErrorLine, Field, Heading, Table } from '../ui/controls.tsx';
import {
  AccountLink,
  deletion,
  type Kind,
  logInAs,
  PasswordFields,
  passwordOf,
  ROOT,
  removal,
  useChange,
  useNames,
} from './accounts.tsx';
import {
  ItemHeading,
  nameText,
  PAGE_ROWS,
  POLL_MS,
  Problem,
  pathOf,
  type Question,
  Section,
  useCurrent,
  useRows,
} from './parts.tsx';
import { RoleView } from './role_view.tsx';

/** A longer menu is slow, and no help. */
const MAX_MENU_ITEMS = 200;
const MAX_NAMED_ROLES = 3;
/** Each row is a request. */
const SUMMARY_POLL_MS = 3 * POLL_MS;

const ENABLING: Question = {
  title: 'Enable authentication?',
  action: 'Enable',
  isDanger: true,
  children: (
    <>
      <p>Every client then needs a login and rights, and those without are refused at once.</p>
      <p>The user root is created if it is missing, and gets all rights and this password.</p>
      <PasswordFields />
    </>
  ),
  async onSubmit(fields) {
    const password = passwordOf(fields);
    await rest('POST', 'users', { json: { name: ROOT, password } }).catch((error: unknown) => {
      if (!hasCode(error, 'USER_EXISTS')) throw error;
      return rest('PUT', `users/${ROOT}/password`, { json: { password } });
    });
    await rest('PUT', `users/${ROOT}/roles/${ROOT}`);
    await changeLogin(async () => {
      await rest('POST', 'auth/enable');
      await logInAs(ROOT, password);
    });
  },
};
const DISABLING = removal(
  'Disable authentication?',
  'Disable',
  'Anyone who reaches a node can then read and change everything.',
  () => rest('POST', 'auth/disable'),
);

const adding = (kind: Kind): Question => ({
  title: `Add a ${kind}`,
  action: 'Add',
  children: (
    <>
      <Field label="Name">
        <input name="name" autocomplete="off" autocapitalize="off" required />
      </Field>
      {kind === 'user' && <PasswordFields />}
    </>
  ),
  async onSubmit(fields) {
    const name = String(fields.get('name'));
    pathOf(name);
    if (kind === 'user' && name.includes(':')) throw new Error('a name with a colon cannot log in over HTTP');
    await rest('POST', `${kind}s`, {
      json: kind === 'user' ? { name, password: passwordOf(fields) } : { name },
    });
    location.assign(href('users', { [kind]: name }));
  },
});

/** One line about a user or a role. It is loaded only for the rows that are shown. */
function Summary({ kind, name }: { readonly kind: Kind; readonly name: string }) {
  const { data } = useCurrent(
    (signal) =>
      rest<Partial<Record<'roles' | 'grants' | 'actions', string[]>>>('GET', pathOf(`${kind}s`, name), {
        signal,
      }),
    [name],
    SUMMARY_POLL_MS,
  );
  if (data === undefined) return null;
  const { roles = [], grants = [], actions = [] } = data;
  const rights = [grants.length > 0 && counted(grants.length, 'key range'), ...actions].filter(Boolean);
  const parts =
    kind === 'user' ? roles.slice(0, MAX_NAMED_ROLES).map(nameText) : name === ROOT ? ['all'] : rights;
  const more = roles.length > MAX_NAMED_ROLES ? ` and ${roles.length - MAX_NAMED_ROLES} more` : '';
  return <span class="muted name">{parts.join(', ') + more || 'none'}</span>;
}

function Names({
  kind,
  names,
  ask,
}: {
  readonly kind: Kind;
  readonly names: readonly string[];
  ask(question: Question): void;
}) {
  const [filter, setFilter] = useState('');
  const { rows, pager } = useRows(
    `${kind}s`,
    names.filter((name) => name.includes(filter)),
  );
  const title = kind === 'user' ? 'Users' : 'Roles';
  const columns: Column<string>[] = [
    { title: 'Name', cell: (name) => <AccountLink {...{ kind, name }} /> },
    { title: kind === 'user' ? 'Roles' : 'Rights', cell: (name) => <Summary {...{ kind, name }} /> },
  ];
  const aside = (
    <div class="row">
      {(names.length > PAGE_ROWS || filter) && (
        <input
          aria-label={`Filter ${kind}s`}
          placeholder="Filter"
          onInput={(event) => setFilter(event.currentTarget.value)}
        />
      )}
      <Button writes onClick={() => ask(adding(kind))}>
        Add {kind}
      </Button>
    </div>
  );
  return (
    <Section {...{ title, aside }}>
      <Table
        label={title}
        {...{ columns, rows }}
        id={(name) => name}
        empty={filter ? 'No name matches.' : `No ${kind}s.`}
      />
      {pager}
    </Section>
  );
}

function Overview() {
  const status = useCurrent((signal) => rest<{ enabled: boolean }>('GET', 'auth', { signal }), [], POLL_MS);
  const users = useNames('user');
  const roles = useNames('role');
  const { dialog, ask } = useChange(() => [status, users, roles].map(({ reload }) => reload()));
  const isOn = status.data?.enabled;
  const { user = '', roles: own = [] } = session.caller ?? {};
  return (
    <>
      <Heading title="Users and roles" />
      {status.data && (
        <div class="card padded heading">
          <p>
            <Badge tone={isOn ? 'good' : 'warn'}>Authentication is {isOn ? 'on' : 'off'}</Badge>{' '}
            {isOn
              ? 'Clients of a node need a login and rights.'
              : 'Anyone who reaches a node has all rights.'}
          </p>
          {(user === '' || own.includes(ROOT)) && (
            <Button writes onClick={() => ask(isOn ? DISABLING : ENABLING)}>
              {isOn ? 'Disable' : 'Enable'} authentication
            </Button>
          )}
        </div>
      )}
      <Problem error={users.error ?? roles.error ?? status.error}>
        Managing users and roles needs the admin action “users” or the role root. You can see your own
        account: <AccountLink kind="user" name={user} />.
      </Problem>
      {users.data && roles.data && (
        <div class="halves">
          <Names kind="user" names={users.data} ask={ask} />
          <Names kind="role" names={roles.data} ask={ask} />
        </div>
      )}
      {dialog}
    </>
  );
}

function UserView({ name }: { readonly name: string }) {
  const { data, error, reload } = useCurrent(
    (signal) => rest<{ roles: string[] }>('GET', pathOf('users', name), { signal }),
    [name],
    POLL_MS,
  );
  const { data: allRoles, error: rolesError } = useNames('role');
  const { dialog, ask } = useChange(reload);
  const { rows, pager } = useRows('roles', data?.roles);
  const mayManage = data !== undefined && allRoles !== undefined;
  // The role root works without being added. It comes last, so that it is never granted by default.
  const choices = [...(allRoles ?? []).filter((role) => role !== ROOT), ROOT].filter(
    (role) => !data?.roles.includes(role),
  );
  const shown = nameText(name);
  const granting: Question = {
    title: `Grant a role to ${shown}`,
    action: 'Grant',
    children: (
      <Field label="Role">
        {choices.length > MAX_MENU_ITEMS ? (
          <input name="role" autocomplete="off" required />
        ) : (
          <select name="role" required>
            <option value="">Choose…</option>
            {choices.map((role) => (
              <option key={role} value={role}>
                {nameText(role)}
              </option>
            ))}
          </select>
        )}
      </Field>
    ),
    onSubmit: async (fields) => rest('PUT', pathOf('users', name, 'roles', String(fields.get('role')))),
  };
  const changing: Question = {
    title: `Change the password of ${shown}`,
    action: 'Change',
    children: (
      <>
        <p>Clients that use the old password are refused at once.</p>
        <PasswordFields />
      </>
    ),
    async onSubmit(fields) {
      const password = passwordOf(fields);
      await changeLogin(async () => {
        await rest('PUT', pathOf('users', name, 'password'), { json: { password } });
        if (name === session.caller?.user && hasToken()) await logInAs(name, password);
      });
    },
  };
  const revoking = (role: string) =>
    removal(`Revoke role ${nameText(role)}?`, 'Revoke', `${shown} loses its rights at once.`, async () =>
      rest('DELETE', pathOf('users', name, 'roles', role)),
    );
  const columns: Column<string>[] = [
    { title: 'Role', cell: (role) => <AccountLink kind="role" name={role} /> },
    {
      title: 'Rights',
      cell: (role) => (role === ROOT ? <span class="muted">all</span> : <Summary kind="role" name={role} />),
    },
    {
      title: 'Actions',
      kind: 'actions',
      cell: (role) =>
        mayManage && (
          <Button
            kind="quiet"
            writes
            aria-label={`Revoke ${nameText(role)}`}
            onClick={() => ask(revoking(role))}
          >
            Revoke
          </Button>
        ),
    },
  ];
  return (
    <>
      <ItemHeading path="users" list="Users" name={shown}>
        {mayManage && (
          <>
            <Button writes onClick={() => ask(changing)}>
              Change password
            </Button>
            <Button
              writes
              onClick={() =>
                ask(deletion('user', name, 'Clients that log in as this user are refused at once.'))
              }
            >
              Delete user
            </Button>
          </>
        )}
      </ItemHeading>
      <Problem error={error}>Seeing another user needs the admin action “users” or the role root.</Problem>
      {data && !hasCode(rolesError, 'PERMISSION_DENIED') && <ErrorLine error={rolesError} />}
      {data && (
        <Section
          title="Roles"
          aside={
            mayManage && (
              <Button writes onClick={() => ask(granting)}>
                Grant role
              </Button>
            )
          }
        >
          <Table
            label="Roles"
            {...{ columns, rows }}
            id={(role) => role}
            empty="This user has no roles, and so no rights."
          />
          {pager}
        </Section>
      )}
      {dialog}
    </>
  );
}

export function UsersView({ params }: ViewProps) {
  const [user, role] = [params.get('user'), params.get('role')];
  if (user) return <UserView key={user} name={user} />;
  return role ? <RoleView key={role} name={role} /> : <Overview />;
}
