/**
 * A logout below feature level 7, which lacks the command `logOut`. It sets the user's password to its
 * current hash, because that ends the user's tokens with a command that release 0.9.0 applies.
 *
 * It arrives in the user's name. The state machine allows that only to root, so the leader proposes it in the
 * cluster's name, and checks the user's generation in the state machine's place.
 *
 * Invariant: a logout never undoes a password change. It is checked while no change of users is unapplied.
 */
import type { MaybePromise } from '../../../foundation/record.ts';
import type { AuthTable } from '../../../kv/auth/auth.ts';
import type { Command, PlainCommand } from '../../../kv/model/command.ts';
import { asCluster } from '../../../wire/commands/as_user.ts';

export const logoutAsPasswordChange = (auth: AuthTable, user: string): PlainCommand => ({
  type: 'authChange',
  change: { type: 'userChangePassword', user, passwordHash: auth.user(user)?.passwordHash },
});

export const changesUsers = (command: Command): boolean =>
  (command.type === 'asUser' ? command.command : command).type === 'authChange';

export class Logouts {
  #proposedChanges = 0;

  /**
   * Proposes a change of users: a logout after its check, and any other at once.
   * @param awaitEarlierWrites Resolves when all proposals so far are applied, and rejects on a follower.
   */
  async propose<Result>(
    change: Command,
    leader: { readonly auth: AuthTable; readonly raft: { readonly term: number } },
    awaitEarlierWrites: () => Promise<void>,
    propose: (command: Command) => MaybePromise<Result>,
  ): Promise<Result> {
    const { user, generation, command } =
      change.type === 'asUser' ? change : { user: undefined, generation: 0, command: change };
    // Root's change of its own password looks the same. Other users' changes arrive in the cluster's name.
    const isLogout =
      command.type === 'authChange' &&
      command.change.type === 'userChangePassword' &&
      command.change.user === user;
    const stamp = (): string => `${leader.raft.term} ${this.#proposedChanges}`;
    for (let seen = ''; isLogout && seen !== stamp(); await awaitEarlierWrites()) seen = stamp();
    this.#proposedChanges++;
    const isCurrent = isLogout && leader.auth.user(user)?.generation === generation;
    return propose(isCurrent ? asCluster(command) : change);
  }
}
