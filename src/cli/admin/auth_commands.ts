/**
 * `kvorum auth`, `user` and `role`: manage users, roles and permissions.
 *
 * Invariant: a new root has no password, but only once the caller's certificate has been seen to act as root.
 */

import { randomUUID } from 'node:crypto';
import type { Command } from 'commander';
import type { GrantKeys, RoleGrant } from '../../client/types/auth_types.ts';
import type { Store } from '../../client/types/store_types.ts';
import { KvError } from '../../foundation/errors.ts';
import { oneLine } from '../../foundation/observability/text_lines.ts';
import { ROOT } from '../../kv/model/auth_types.ts';
import { ACTIONS, type AdminAction, parseAction } from '../../wire/commands/actions.ts';
import { type GlobalOptions, withStore } from '../endpoints.ts';
import { askPassword, canPrompt, firstLineOfInput } from '../terminal/input.ts';
import {
  deleteAliases,
  displayBytes,
  displayKey,
  parseKeyArgument,
  print,
  printJson,
  table,
} from '../terminal/output.ts';

interface PasswordFlags {
  /** False with `--no-password`. */
  readonly password?: string | false;
  readonly passwordStdin?: boolean;
}
interface KeyFlags {
  readonly prefix?: boolean;
  readonly to?: string;
  readonly fromKey?: boolean;
}
interface GrantFlags extends KeyFlags {
  readonly action?: string;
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

  const auth = program.command('auth').description('enforce rights, or stop enforcing them');
  auth
    .command('enable')
    .description('from now on nobody does anything without a right to it')
    .option(
      '--add-root',
      'add the user root first if it is missing, without a password: its certificate acts as root',
    )
    .action(async ({ addRoot }: { addRoot?: boolean }) => {
      if (addRoot === true) await enforceRightsWithRoot(globals());
      else await withStore(globals(), (store) => store.auth.enable());
      reportSuccess('rights are enforced');
    });
  auth
    .command('disable')
    .description('everybody may do everything')
    .action(() => change((auth) => auth.disable(), 'rights are not enforced'));
  auth
    .command('status')
    .description('whether rights are enforced')
    .action(() =>
      withStore(globals(), async (store) => {
        const status = await store.auth.status();
        if (globals().json) printJson(status);
        else print(`rights are ${status.enabled ? '' : 'not '}enforced (revision ${status.authRevision})`);
      }),
    );
  auth.addHelpText(
    'after',
    '\nExample:\n  kvorum user add root --password-stdin\n  kvorum user grant-role root root\n  kvorum auth enable\n  kvorum --user root user list',
  );

  const user = program.command('user').description('users, their passwords and roles');
  withPasswordOptions(user.command('add').description('add a user').argument('<name>')).action(
    async (name: string, flags: PasswordFlags) => {
      const password = await passwordOf(flags);
      await change((auth) => auth.addUser(name, password), `added user ${name}`);
    },
  );
  withPasswordOptions(
    user.command('passwd').description('give a user another password').argument('<name>'),
  ).action(async (name: string, flags: PasswordFlags) => {
    const password = await passwordOf(flags);
    await change((auth) => auth.changePassword(name, password), `user ${name} has another password`);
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
      change((auth) => auth.grantRole(name, role), `user ${name} has the role ${role}`),
    );
  user
    .command('revoke-role')
    .argument('<user>')
    .argument('<role>')
    .action((name: string, role: string) =>
      change((auth) => auth.revokeRole(name, role), `user ${name} has the role ${role} no more`),
    );
  user
    .command('get')
    .description('the roles of a user')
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

  const role = program.command('role').description('roles, and what they allow');
  role
    .command('add')
    .argument('<name>')
    .action((name: string) => change((auth) => auth.addRole(name), `added role ${name}`));
  role
    .command('delete')
    .aliases(deleteAliases('delete'))
    .argument('<name>')
    .action((name: string) => change((auth) => auth.deleteRole(name), `deleted role ${name}`));
  withGrantOptions(role.command('grant').description(`allow ${PERMISSIONS.join(', ')} of keys, or actions`))
    .argument('<role>')
    .argument('[permission]')
    .argument('[key]')
    .action((name: string, permission: string | undefined, key: string | undefined, flags: GrantFlags) =>
      withStore(globals(), async (store) => {
        if (flags.action !== undefined) {
          const actions = actionsOf(flags.action, [permission, key]);
          for (const action of actions) await store.auth.grantAction(name, action);
          reportSuccess(`role ${name} allows ${actions.join(', ')}`);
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
        await store.auth.grant(name, kind, keysOf(key, flags));
        reportSuccess(`role ${name} allows ${kind} there`);
      }),
    );
  withGrantOptions(
    role.command('revoke').description('take back what was granted on the very same keys, or actions'),
  )
    .argument('<role>')
    .argument('[key]')
    .action((name: string, key: string | undefined, flags: GrantFlags) =>
      withStore(globals(), async (store) => {
        if (flags.action !== undefined) {
          const actions = actionsOf(flags.action, [key]);
          for (const action of actions) await store.auth.revokeAction(name, action);
          reportSuccess(`role ${name} allows ${actions.join(', ')} no more`);
          return;
        }
        if (key === undefined) throw missingArgumentError('a key');
        await store.auth.revoke(name, keysOf(key, flags));
        reportSuccess(`role ${name} allows nothing there`);
      }),
    );
  role
    .command('get')
    .alias('show')
    .description('what a role allows')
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
    '\nExamples:\n  kvorum role add app\n  kvorum role grant app readwrite app/ --prefix\n  kvorum role grant app read motd\n  kvorum role revoke app motd\n  kvorum role grant ops --action members,backup',
  );
}

function withPasswordOptions(command: Command): Command {
  return command
    .option('--password <password>', 'others on this machine may see it: rather use --password-stdin')
    .option('--password-stdin', 'the first line of standard input')
    .option('--no-password', 'the user cannot authenticate with a password');
}

function withGrantOptions(command: Command): Command {
  return command
    .option('--action <names>', `in place of keys, parts of the administration: ${ACTIONS.join(', ')}`)
    .option('--prefix', 'all keys that begin with <key>')
    .option('--to <key>', 'the keys from <key> to this one, which is not included')
    .option('--from-key', 'the keys from <key> on');
}

/**
 * Parses comma-separated action names.
 * @param others Positional arguments that must be absent when `--action` is used.
 */
function actionsOf(names: string, others: readonly (string | undefined)[]): AdminAction[] {
  if (others.some((other) => other !== undefined))
    throw new KvError('INVALID_ARGUMENT', 'either --action or keys: an action is not about keys');
  return names.split(',').map((name) => parseAction(name.trim()));
}

function missingArgumentError(what: string): KvError {
  return new KvError('INVALID_ARGUMENT', `name ${what}, or --action`);
}

async function passwordOf(flags: PasswordFlags): Promise<string | undefined> {
  if (flags.passwordStdin === true) return nonEmpty(await firstLineOfInput());
  if (typeof flags.password === 'string') return nonEmpty(flags.password);
  if (flags.password === false) return undefined;
  if (canPrompt()) return newPassword();
  throw new KvError('INVALID_ARGUMENT', 'which password? --password-stdin, --password or --no-password');
}

/** An empty file or an unset variable would make an account that anybody can log in to. */
function nonEmpty(password: string): string {
  if (password === '') throw new KvError('INVALID_ARGUMENT', 'the password is empty; --no-password for none');
  return password;
}

async function newPassword(): Promise<string> {
  const password = nonEmpty(await askPassword('new password'));
  if ((await askPassword('once more')) === password) return password;
  throw new KvError('INVALID_ARGUMENT', 'the two are not the same: nothing was changed');
}

function keysOf(key: string, flags: KeyFlags): GrantKeys {
  const first = parseKeyArgument(key);
  if (flags.prefix === true) return { prefix: first };
  if (flags.to !== undefined) return { start: first, end: parseKeyArgument(flags.to) };
  return flags.fromKey === true ? { start: first } : { key: first };
}

function grantJson({ permission, key, end }: RoleGrant): Record<string, unknown> {
  return { permission, key: displayBytes(key), ...(end !== undefined && { end: displayBytes(end) }) };
}

function rangeText({ key, end }: RoleGrant): string {
  const from = displayKey(key);
  if (end === undefined) return from;
  return end.length === 0 ? `${from} and all after it` : `${from} to ${displayKey(end)}`;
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
      'rights are not enforced, because nobody could act as root: show the certificate of root (--certs-dir) to nodes that ask for certificates',
      { cause },
    );
  }
}
