/**
 * `kvorum auth`, `user` and `role`: manage users, roles and permissions.
 *
 * Invariant: a new root has no password, but only once the caller's certificate has been seen to act as root.
 */

import { randomUUID } from 'node:crypto';
import { type Command, Option } from 'commander';
import { flatKey } from '../../client/requests/key_range.ts';
import { decodeTuple, encodeTuple, isTuple } from '../../client/requests/tuples.ts';
import type { GrantKeys, RoleGrant } from '../../client/types/auth_types.ts';
import type { AnyKey, Store } from '../../client/types/store_types.ts';
import { bytesBelow } from '../../foundation/encoding/tuple_layout.ts';
import { KvError } from '../../foundation/errors.ts';
import { oneLine } from '../../foundation/observability/text_lines.ts';
import { ROOT } from '../../kv/model/auth_types.ts';
import { prefixEnd } from '../../kv/model/keyspace.ts';
import { ACTIONS, type AdminAction, parseAction } from '../../wire/commands/actions.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import {
  collectionTuple,
  inStore,
  type KeyFlags,
  type KeyUse,
  keyParser,
  readableKey,
  TEXT_OPTION,
  TUPLE_OPTION,
} from '../keys/key_syntax.ts';
import { askPassword, canPrompt, firstLineOfInput } from '../terminal/input.ts';
import { deleteAliases, displayBytes, print, printJson, table } from '../terminal/output.ts';

interface PasswordFlags {
  /** False with `--no-password`. */
  readonly password?: string | false;
  readonly passwordStdin?: boolean;
}
interface GrantFlags extends KeyFlags {
  readonly prefix?: boolean;
  readonly to?: string;
  readonly fromKey?: boolean;
  readonly action?: string;
  readonly queue?: boolean;
  readonly collection?: boolean;
}
const PERMISSIONS = ['read', 'write', 'readwrite'] as const;

export function addAuthCommands(program: Command): void {
  const globals = (): GlobalOptions => program.opts<GlobalOptions>();
  const reportSuccess = (what: string): void => {
    if (globals().json) printJson({ ok: true });
    else print(oneLine(what));
  };
  const change = (call: (auth: Store['auth']) => Promise<unknown>, success: string): Promise<void> =>
    withStore(globals(), async ({ auth }) => {
      await call(auth);
      reportSuccess(success);
    });

  const auth = program.command('auth').description('enable or disable authentication, or end all tokens');
  auth
    .command('enable')
    .description('enable authentication')
    .option(
      '--add-root',
      'first create the user root if it is missing, with certificate login and no password',
    )
    .action(async ({ addRoot }: { addRoot?: boolean }) => {
      if (addRoot === true) await enforceRightsWithRoot(globals());
      else await withStore(globals(), (store) => store.auth.enable());
      reportSuccess('authentication is enabled');
    });
  auth
    .command('disable')
    .description('disable authentication')
    .action(() => change((auth) => auth.disable(), 'authentication is disabled'));
  auth
    .command('rotate')
    .description('replace the token secret, and end every token that a node has issued')
    .action(() => change((auth) => auth.rotate(), 'replaced the token secret; clients must log in again'));
  auth
    .command('status')
    .description('show whether authentication is enabled')
    .action(() =>
      withStore(globals(), async (store) => {
        const status = await store.auth.status();
        if (globals().json) printJson(status);
        else
          print(
            `authentication is ${status.enabled ? 'enabled' : 'disabled'} (revision ${status.authRevision})`,
          );
      }),
    );
  auth.addHelpText(
    'after',
    '\nExample:\n  kvorum user add root --password-stdin\n  kvorum user grant-role root root\n  kvorum auth enable\n  kvorum --user root user list',
  );

  const user = program.command('user').description('manage users, their passwords and their roles');
  withPasswordOptions(user.command('add').description('add a user').argument('<name>')).action(
    async (name: string, flags: PasswordFlags) => {
      const password = await passwordOf(flags);
      await change((auth) => auth.addUser(name, password), `added user ${name}`);
    },
  );
  withPasswordOptions(
    user.command('passwd').description("change a user's password").argument('<name>'),
  ).action(async (name: string, flags: PasswordFlags) => {
    const password = await passwordOf(flags);
    await change((auth) => auth.changePassword(name, password), `changed the password of user ${name}`);
  });
  user
    .command('delete')
    .aliases(deleteAliases('delete'))
    .argument('<name>')
    .action((name: string) => change((auth) => auth.deleteUser(name), `deleted user ${name}`));
  user
    .command('grant-role')
    .argument('<user>')
    .argument('<role>')
    .action((name: string, role: string) =>
      change((auth) => auth.grantRole(name, role), `granted role ${role} to user ${name}`),
    );
  user
    .command('revoke-role')
    .argument('<user>')
    .argument('<role>')
    .action((name: string, role: string) =>
      change((auth) => auth.revokeRole(name, role), `revoked role ${role} from user ${name}`),
    );
  user
    .command('get')
    .description("show a user's roles")
    .argument('<name>')
    .action((name: string) =>
      withStore(globals(), async (store) => {
        const found = await store.auth.user(name);
        if (globals().json) printJson(found);
        else print(found.roles.map(oneLine).join('\n'));
      }),
    );
  user.command('list').action(() =>
    withStore(globals(), async (store) => {
      const users = await store.auth.users();
      if (globals().json) printJson({ users });
      else print(users.map(oneLine).join('\n'));
    }),
  );
  user.addHelpText(
    'after',
    '\nExamples:\n  kvorum user add ann --password-stdin < password\n  kvorum user grant-role ann app',
  );

  const role = program.command('role').description('manage roles and their permissions');
  role
    .command('add')
    .argument('<name>')
    .action((name: string) => change((auth) => auth.addRole(name), `added role ${name}`));
  role
    .command('delete')
    .aliases(deleteAliases('delete'))
    .argument('<name>')
    .action((name: string) => change((auth) => auth.deleteRole(name), `deleted role ${name}`));
  withGrantOptions(
    role
      .command('grant')
      .description(`grant a role a permission on keys (${PERMISSIONS.join(', ')}), or admin actions`),
  )
    .argument('<role>')
    .argument('[permission]')
    .argument('[key]')
    .action((name: string, permission: string | undefined, key: string | undefined, flags: GrantFlags) =>
      withStore(globals(), async (store) => {
        if (flags.action !== undefined) {
          const actions = actionsOf(flags.action, [permission, key]);
          for (const action of actions) await store.auth.grantAction(name, action);
          reportSuccess(`granted ${actions.join(', ')} to role ${name}`);
          return;
        }
        if (permission === undefined || key === undefined)
          throw missingArgumentError('a permission and a key');
        const kind = PERMISSIONS.find((one) => one === permission);
        if (kind === undefined)
          throw new KvError(
            'INVALID_ARGUMENT',
            `the permission is ${JSON.stringify(permission)}, allowed: ${PERMISSIONS.join(', ')}`,
          );
        await store.auth.grant(name, kind, await keysOf(store, name, key, flags, 'governs'));
        // An unset shell variable gives the empty prefix too.
        const keys = key === '' && flags.prefix === true ? 'ALL keys' : 'these keys';
        reportSuccess(`granted ${kind} on ${keys} to role ${name}`);
      }),
    );
  withGrantOptions(
    role.command('revoke').description("revoke a role's permission on exactly these keys, or admin actions"),
  )
    .argument('<role>')
    .argument('[key]')
    .action((name: string, key: string | undefined, flags: GrantFlags) =>
      withStore(globals(), async (store) => {
        if (flags.action !== undefined) {
          const actions = actionsOf(flags.action, [key]);
          for (const action of actions) await store.auth.revokeAction(name, action);
          reportSuccess(`revoked ${actions.join(', ')} from role ${name}`);
          return;
        }
        if (key === undefined) throw missingArgumentError('a key');
        await store.auth.revoke(name, await keysOf(store, name, key, flags, 'reads'));
        reportSuccess(`revoked the permission on these keys from role ${name}`);
      }),
    );
  role
    .command('get')
    .alias('show')
    .description("show a role's permissions")
    .argument('<name>')
    .action((name: string) =>
      withStore(globals(), async (store) => {
        const { grants, actions } = await store.auth.role(name);
        if (globals().json) {
          printJson({ name, grants: grants.map(grantJson), ...(actions.length > 0 && { actions }) });
          return;
        }
        const keys = grants.map((grant) => [grant.permission, rangeText(grant)]);
        if (keys.length > 0 || actions.length === 0) print(table([['permission', 'keys'], ...keys]));
        if (actions.length > 0) print(`actions: ${actions.join(', ')}`);
      }),
    );
  role.command('list').action(() =>
    withStore(globals(), async (store) => {
      const roles = await store.auth.roles();
      if (globals().json) printJson({ roles });
      else print(roles.map(oneLine).join('\n'));
    }),
  );
  role.addHelpText(
    'after',
    '\nExamples:\n  kvorum role add app\n  kvorum role grant app readwrite app/ --prefix\n  kvorum role grant app readwrite orders --collection\n  kvorum role grant app read motd\n  kvorum role revoke app motd\n  kvorum role grant ops --action members,backup',
  );
}

function withPasswordOptions(command: Command): Command {
  return command
    .option(
      '--password <password>',
      'password (visible to other users of this machine; prefer --password-stdin)',
    )
    .option('--password-stdin', 'read the password from the first line of standard input')
    .option('--no-password', 'disable password login for the user');
}

function withGrantOptions(command: Command): Command {
  return command
    .option('--action <names>', `admin actions instead of keys: ${ACTIONS.join(', ')}`)
    .option('--prefix', 'apply to all keys with the prefix <key>')
    .addOption(new Option('--queue', 'apply to the queue named <key>').conflicts(['prefix', 'to', 'fromKey']))
    .addOption(
      new Option('--collection', 'apply to the collection named <key>').conflicts([
        'queue',
        'prefix',
        'to',
        'fromKey',
        'action',
      ]),
    )
    .option('--to <key>', 'apply to the range from <key> to this key (exclusive)')
    .option('--from-key', 'apply to all keys greater than or equal to <key>')
    .option(...TUPLE_OPTION)
    .option(...TEXT_OPTION);
}

/**
 * Parses comma-separated action names.
 * @param others Positional arguments that must be absent when `--action` is used.
 */
function actionsOf(names: string, others: readonly (string | undefined)[]): AdminAction[] {
  if (others.some((other) => other !== undefined))
    throw new KvError('INVALID_ARGUMENT', '--action cannot be combined with keys');
  return names.split(',').map((name) => parseAction(name.trim()));
}

function missingArgumentError(what: string): KvError {
  return new KvError('INVALID_ARGUMENT', `missing argument: specify ${what}, or --action`);
}

async function passwordOf(flags: PasswordFlags): Promise<string | undefined> {
  if (flags.passwordStdin === true) return nonEmpty(await firstLineOfInput());
  if (typeof flags.password === 'string') return nonEmpty(flags.password);
  if (flags.password === false) return undefined;
  if (canPrompt()) return newPassword();
  throw new KvError(
    'INVALID_ARGUMENT',
    'missing password: use --password-stdin, --password or --no-password',
  );
}

/** An empty file or an unset variable would make an account that anybody can log in to. */
function nonEmpty(password: string): string {
  if (password === '')
    throw new KvError('INVALID_ARGUMENT', 'the password is empty; use --no-password for a user without one');
  return password;
}

async function newPassword(): Promise<string> {
  const password = nonEmpty(await askPassword('new password'));
  if ((await askPassword('repeat password')) === password) return password;
  throw new KvError('INVALID_ARGUMENT', 'passwords do not match: nothing was changed');
}

/** A tuple may name a grant of the role, or keys. As a prefix it selects the longer tuples. */
async function keysOf(
  store: Store,
  role: string,
  key: string,
  flags: GrantFlags,
  use: KeyUse,
): Promise<GrantKeys> {
  if (flags.queue === true) return { prefix: encodeTuple(['queue', key]) };
  const { prefix, to, fromKey } = flags;
  const bytesOf = (one: AnyKey): Buffer => Buffer.from(flatKey(one));
  let grants: readonly RoleGrant[] | undefined;
  const hasGrant = async (start: Uint8Array, end?: Uint8Array): Promise<boolean> => {
    grants ??= (await store.auth.role(role)).grants;
    return grants.some(
      (grant) =>
        Buffer.from(start).equals(grant.key) &&
        (end === undefined || Buffer.from(end).equals(grant.end ?? start)),
    );
  };
  const parse = flags.collection
    ? collectionTuple
    : await keyParser(
        prefix || fromKey || to !== undefined ? { use, prefixes: [key, to] } : { use, keys: [key] },
        flags,
        async (one, isPrefix) =>
          (await hasGrant(bytesOf(one))) ||
          (await hasGrant(bytesBelow(bytesOf(one)).start)) ||
          inStore(store)(one, isPrefix),
      );
  const typed = parse(key);
  const first = flatKey(typed);
  if (!prefix && !flags.collection) {
    if (to !== undefined) return { start: first, end: flatKey(parse(to)) };
    return fromKey ? { start: first } : { key: first };
  }
  // A grant of --queue has the range of a prefix of bytes.
  if (!isTuple(typed) || (await hasGrant(bytesOf(first), prefixEnd(bytesOf(first)))))
    return { prefix: first };
  return bytesBelow(bytesOf(first));
}

function grantJson({ permission, key, end }: RoleGrant): Record<string, unknown> {
  return { permission, key: displayBytes(key), ...(end !== undefined && { end: displayBytes(end) }) };
}

function rangeText({ key, end }: RoleGrant): string {
  const from = readableKey(key);
  if (end === undefined) return from;
  if (end.length === 0) return `${from} and all after it`;
  const [start, stem] = [Buffer.from(key), Buffer.from(end.subarray(0, -1))];
  const longer = bytesBelow(stem);
  const isLonger = start.equals(longer.start) && Buffer.from(end).equals(longer.end);
  const tuple = isLonger ? stem : Buffer.from(end).equals(prefixEnd(key) ?? key) ? start : undefined;
  const isShownAsTuple = tuple !== undefined && decodeTuple(tuple) && readableKey(tuple).startsWith('[');
  return isShownAsTuple ? `the prefix ${readableKey(tuple)}` : `${from} to ${readableKey(end)}`;
}

const NOT_ROOT: readonly string[] = ['USER_EMPTY', 'PERMISSION_DENIED', 'UNAUTHENTICATED'];

/**
 * Adds the user root if it is missing, and enforces rights. Running it again changes nothing.
 * @throws KvError INVALID_ARGUMENT if enforcement would lock the caller out; it is then off again
 */
export async function enforceRightsWithRoot(options: GlobalOptions): Promise<void> {
  const password = randomUUID();
  const isNew = await withStore(options, async ({ auth }) => {
    if ((await auth.status()).enabled) return false;
    const isMissing = !(await auth.users()).includes(ROOT);
    if (isMissing) await auth.addUser(ROOT, password);
    await auth.grantRole(ROOT, ROOT);
    await auth.enable();
    return isMissing;
  });
  if (!isNew) return;
  try {
    await withStore(options, ({ auth }) => auth.changePassword(ROOT, undefined));
  } catch (cause) {
    if (!(cause instanceof KvError && NOT_ROOT.includes(cause.code))) throw cause;
    const { passwordFile: _, ...connection } = options;
    await withStore({ ...connection, user: `${ROOT}:${password}` }, async ({ auth }) => {
      await auth.disable();
      await auth.deleteUser(ROOT);
    });
    throw new KvError(
      'INVALID_ARGUMENT',
      "authentication was not enabled, because no client could log in as root: use root's certificate (--certs-dir) with nodes that verify client certificates",
      { cause },
    );
  }
}
