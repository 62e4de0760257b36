/**
 * Tracks which user owns each client session while auth is enabled.
 *
 * A session returns cached results to any client that repeats a sequence number, and those numbers are
 * guessable. Only the user who opened a session may therefore use it. A session opened while auth was
 * disabled has no owner and becomes unusable, so its client opens a new one.
 *
 * Invariants:
 * - Ownership is equal on all nodes.
 * - The map is pruned to stay within about twice the number of open sessions.
 */

const PRUNE_ABOVE = 64;

export class SessionOwners {
  private readonly owners = new Map<number, string>();
  private readonly isOpen: (session: number) => boolean;
  private pruneAt = PRUNE_ABOVE;

  constructor(isOpen: (session: number) => boolean) {
    this.isOpen = isOpen;
  }

  setOwner(session: number, user: string): void {
    this.owners.set(session, user);
    if (this.owners.size < this.pruneAt) return;
    for (const one of this.owners.keys()) if (!this.isOpen(one)) this.owners.delete(one);
    this.pruneAt = 2 * this.owners.size + PRUNE_ABOVE;
  }

  /**
   * Whether the session is open and not owned by `user`. The session table itself rejects closed sessions.
   */
  deniesAccess(user: string, session: number): boolean {
    return this.isOpen(session) && this.owners.get(session) !== user;
  }

  /**
   * Drops a deleted user's ownerships, so that a new user with the same name does not inherit the sessions.
   */
  removeUser(user: string): void {
    for (const [session, owner] of this.owners) if (owner === user) this.owners.delete(session);
  }

  /** Returns the owners of the open sessions, sorted by session ID. */
  capture(): { session: number; user: string }[] {
    const entries: { session: number; user: string }[] = [];
    for (const [session, user] of this.owners) if (this.isOpen(session)) entries.push({ session, user });
    return entries.sort((a, b) => a.session - b.session);
  }

  restore(entries: readonly { readonly session: number; readonly user: string }[]): void {
    this.owners.clear();
    for (const { session, user } of entries) this.owners.set(session, user);
    this.pruneAt = 2 * this.owners.size + PRUNE_ABOVE;
  }
}
