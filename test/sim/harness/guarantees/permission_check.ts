/**
 * Checks that each call was allowed or denied according to permissions that its user may have had during the
 * call.
 *
 * One administrator changes permissions sequentially. A change takes effect between its invocation and its
 * response, or at any later time if its outcome is unknown. This determines each permission's possible values
 * in any interval.
 *
 * Rules:
 * - For a successful call, each key must have been possibly permitted at some time during the call.
 * - For a denied call, at least one key must have been possibly forbidden.
 * - A watch event must have been possibly permitted between its write (or the watch's start, if later) and
 *   its delivery.
 *
 * Revision order usually narrows these intervals further. Users have roles, and roles have grants on whole
 * areas. An area is a key prefix up to the second slash (`a/0.3/`).
 */
import type { EventHistory } from '../events/event_history.ts';
import type { Change, OperationRecord, Step, Violation, WatcherRecord } from '../events/observations.ts';
import { hasWrites, Violations } from '../events/observations.ts';
import type { ModelTxn } from '../events/reference_txn.ts';
import { RevisionTimeBounds } from '../events/revision_time_bounds.ts';

export type Permission = 'none' | 'read' | 'write' | 'readwrite';

export interface PermissionChange extends Change {
  readonly role: string;
  /** The target of the change: the role's grant on an area, or a user's membership in the role. */
  readonly about: { readonly area: string } | { readonly user: string };
  /**
   * The new permission. For a membership change, 'readwrite' means that the user has the role and 'none' that
   * it does not.
   */
  readonly to: Permission;
}

export interface PermissionRecord {
  /** Maps each restricted client to its user. Other clients have full permissions. */
  readonly userOf: ReadonlyMap<string, string>;
  readonly changes: readonly PermissionChange[];
}

interface RequiredAccess {
  readonly area: string;
  readonly to: 'read' | 'write';
}

interface PermissionFindings {
  readonly violations: readonly Violation[];
  readonly allowed: number;
  readonly refused: number;
}

export function checkPermissions(
  operations: readonly OperationRecord[],
  watchers: readonly WatcherRecord[],
  history: EventHistory,
  record: PermissionRecord,
): PermissionFindings {
  const found = new Violations('rights');
  const permissions = new PermissionTimeline(record.changes);
  const known = new RevisionTimeBounds(operations, watchers);
  let allowed = 0;
  let refused = 0;
  for (const operation of operations) {
    const { id, client, outcome, errorCode, level, atRevision, invokedMs, settledMs } = operation;
    const user = record.userOf.get(client);
    if (user === undefined) continue;
    const needs = requiredAccessOf(operation);
    const details = { operation: id, client, user, invokedMs, settledMs };
    if (outcome === 'ok' && level === 'linearizable' && atRevision === 0) {
      allowed++;
      const fromMs = Math.max(invokedMs, known.notBefore(operation.revision));
      const toMs = hasWrites(operation) ? Math.min(settledMs, known.notAfter(operation.revision)) : settledMs;
      const need = needs.find((one) => !permissions.mayHave(user, one, fromMs, toMs));
      if (need !== undefined)
        found.add(
          `${operation.kind} ${id} was carried out, but ${user} had no permission to ${need.to} ${need.area}`,
          details,
        );
    } else if (errorCode === 'PERMISSION_DENIED') {
      refused++;
      if (!needs.some((one) => permissions.mayLack(user, one, invokedMs, settledMs)))
        found.add(`${operation.kind} ${id} was refused, but ${user} had permission`, details);
    }
  }
  const context = { history, record, permissions, known, found };
  checkUnknownOutcomes(operations, context);
  for (const watcher of watchers) checkWatcher(watcher, context);
  return { violations: found.list, allowed, refused };
}

interface CheckContext {
  readonly history: EventHistory;
  readonly record: PermissionRecord;
  readonly permissions: PermissionTimeline;
  readonly known: RevisionTimeBounds;
  readonly found: Violations;
}

/**
 * Checks writes with an unknown outcome that were later observed. Each took effect before its first
 * observation.
 */
function checkUnknownOutcomes(
  operations: readonly OperationRecord[],
  { history, record, permissions, known, found }: CheckContext,
): void {
  for (const operation of operations) {
    const { id, client, outcome, invokedMs } = operation;
    const user = record.userOf.get(client);
    if (user === undefined || outcome !== 'info') continue;
    const seen = operation.steps
      .flatMap((step) =>
        step.type === 'put'
          ? (history.byKey.get(step.key)?.find(({ value }) => value === step.value) ?? [])
          : [],
      )
      .at(0);
    if (seen === undefined) continue;
    const fromMs = Math.max(invokedMs, known.notBefore(seen.revision));
    const toMs = known.notAfter(seen.revision);
    const need = requiredAccessOf(operation).find((one) => !permissions.mayHave(user, one, fromMs, toMs));
    if (need !== undefined)
      found.add(
        `${operation.kind} ${id} took effect, but ${user} had no permission to ${need.to} ${need.area}`,
        {
          operation: id,
          user,
          revision: seen.revision,
        },
      );
  }
}

function checkWatcher(watcher: WatcherRecord, { record, permissions, known, found }: CheckContext): void {
  const { name, openedMs, ended, start } = watcher;
  const user = record.userOf.get(name.slice(0, name.indexOf('/')));
  if (user === undefined) return;
  const need: RequiredAccess = { area: areaOf(start), to: 'read' };
  for (const { atMs, events } of watcher.batches) {
    for (const { revision, key } of events) {
      const fromMs = Math.max(openedMs, known.notBefore(revision));
      if (permissions.mayHave(user, need, fromMs, atMs)) continue;
      found.add(
        `watcher ${name} received ${key} at revision ${revision}, but ${user} had no permission to read it`,
        { watcher: name, revision, fromMs, atMs },
      );
    }
  }
  if (
    ended?.how === 'error' &&
    ended.code === 'PERMISSION_DENIED' &&
    !permissions.mayLack(user, need, openedMs, ended.atMs)
  )
    found.add(`watcher ${name} was refused, but ${user} had permission`, {
      watcher: name,
      atMs: ended.atMs,
    });
}

/** Computes the values that each permission may have had during an interval. */
class PermissionTimeline {
  /** The changes, keyed by role and target. */
  readonly #changes = new Map<string, PermissionChange[]>();
  readonly #roles = new Set<string>();

  constructor(changes: readonly PermissionChange[]) {
    for (const change of changes) {
      if (change.outcome === 'fail') continue;
      this.#roles.add(change.role);
      const name = changeKey(change.role, change.about);
      const list = this.#changes.get(name);
      if (list === undefined) this.#changes.set(name, [change]);
      else list.push(change);
    }
  }

  mayHave(user: string, need: RequiredAccess, fromMs: number, toMs: number): boolean {
    for (const role of this.#roles) {
      if (!this.#possibleValues(changeKey(role, { user }), fromMs, toMs).has('readwrite')) continue;
      for (const value of this.#possibleValues(changeKey(role, need), fromMs, toMs))
        if (allows(value, need)) return true;
    }
    return false;
  }

  mayLack(user: string, need: RequiredAccess, fromMs: number, toMs: number): boolean {
    for (const role of this.#roles) {
      if (this.#possibleValues(changeKey(role, { user }), fromMs, toMs).has('none')) continue;
      let lacks = false;
      for (const value of this.#possibleValues(changeKey(role, need), fromMs, toMs))
        if (!allows(value, need)) lacks = true;
      if (!lacks) return false;
    }
    return true;
  }

  #possibleValues(name: string, fromMs: number, toMs: number): Set<Permission> {
    const values = new Set<Permission>();
    let before: Permission = 'none';
    for (const { outcome, to, invokedMs, settledMs } of this.#changes.get(name) ?? []) {
      if (outcome === 'ok' && settledMs < fromMs) before = to;
      else if (invokedMs <= toMs) values.add(to);
    }
    return values.add(before);
  }
}

function changeKey(role: string, about: PermissionChange['about'] | RequiredAccess): string {
  return 'area' in about ? `${role} on ${about.area}` : `${role} of ${about.user}`;
}

function allows(permission: Permission, { to }: RequiredAccess): boolean {
  return permission === 'readwrite' || permission === to;
}

function areaOf(key: string): string {
  return key.slice(0, key.indexOf('/', key.indexOf('/') + 1) + 1);
}

/** Returns the permissions that all branches require, because a transaction is authorized as a whole. */
function requiredAccessOf({ nested, steps, elseSteps, compares }: OperationRecord): RequiredAccess[] {
  if (nested !== undefined) return requiredAccessOfTxn(nested.asked);
  const needs = compares.map(({ key }): RequiredAccess => ({ area: areaOf(key), to: 'read' }));
  for (const step of [...steps, ...elseSteps]) {
    const key = keyOf(step);
    if (key === undefined) continue;
    const to = step.type === 'get' || step.type === 'scan' ? 'read' : 'write';
    needs.push({ area: areaOf(key), to });
  }
  return needs;
}

function keyOf(step: Step): string | undefined {
  if ('key' in step) return step.key;
  return 'start' in step ? step.start : undefined;
}

function requiredAccessOfTxn({ compares, success, failure }: ModelTxn): RequiredAccess[] {
  const needs = compares.map(({ key }): RequiredAccess => ({ area: areaOf(key), to: 'read' }));
  for (const step of [...success, ...failure]) {
    if (step.type === 'txn') needs.push(...requiredAccessOfTxn(step));
    else {
      const area = areaOf(step.key);
      if (step.type !== 'range') needs.push({ area, to: 'write' });
      if (step.type === 'range' || step.prevKv) needs.push({ area, to: 'read' });
    }
  }
  return needs;
}
