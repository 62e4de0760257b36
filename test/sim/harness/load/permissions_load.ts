/**
 * Workload for `checkPermissions`: restricted users make calls while an administrator changes their
 * permissions.
 *
 * The administrator makes one change at a time. If a change has an unknown outcome, the workload moves to a
 * new key prefix, because the checker would have to accept any result on the old one.
 */
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { OperationRecord, Step } from '../events/observations.ts';
import type { Permission, PermissionChange, PermissionRecord } from '../guarantees/permission_check.ts';
import type { CallSource, WatchSpec } from './call_generator.ts';
import { pendingChange, recordOutcome } from './changes.ts';
import { writesOf } from './direct_calls.ts';
import type { Call } from './recorder.ts';
import { valueToken } from './values.ts';

export interface Login {
  readonly user: string;
  readonly password: string;
}

/**
 * The workload of a client slot: plain calls, the extended data model, restricted users, or locks and
 * elections.
 */
export type SlotKind = 'plain' | 'model' | 'rights' | 'locks' | 'counters' | 'applications' | 'replicas';

/** A user with read and write access to all keys. */
const WORKER: Login = { user: 'worker', password: 'w' };
export const ROOT_LOGIN: Login = { user: 'root', password: 'r' };
const USERS: readonly Login[] = [
  { user: 'ann', password: 'a' },
  { user: 'ben', password: 'b' },
];
const AREAS_PER_USER = 2;
const KEYS_PER_AREA = 3;
const CHANGE_TIMEOUT_MS = 2_000;

interface Area {
  readonly user: string;
  readonly number: number;
  generation: number;
  granted: Permission;
}

export class PermissionsLoad {
  readonly record: PermissionRecord & {
    readonly userOf: Map<string, string>;
    readonly changes: PermissionChange[];
  };
  readonly #areas: Area[];
  readonly #teams = new Map<string, Permission | 'unknown'>();
  readonly #random: SeededRandom;
  readonly #nowMs: () => number;
  readonly #sleep: (delayMs: number) => Promise<void>;

  constructor(random: SeededRandom, nowMs: () => number, sleep: (delayMs: number) => Promise<void>) {
    this.#random = random;
    this.#nowMs = nowMs;
    this.#sleep = sleep;
    this.record = { userOf: new Map(), changes: [] };
    this.#areas = USERS.flatMap(({ user }) =>
      Array.from(
        { length: AREAS_PER_USER },
        (_, number): Area => ({ user, number, generation: 0, granted: 'none' }),
      ),
    );
  }

  /** Chooses the credentials of the next client. Compaction requires the root role. */
  login(kind: SlotKind): Login {
    if (kind === 'rights') return this.#random.pick(USERS);
    return kind === 'model' && this.#random.chance(0.5) ? ROOT_LOGIN : WORKER;
  }

  /**
   * Creates the users and roles, then enables authentication. Retries for as long as faults block it.
   * REQUIRES: authentication is disabled.
   */
  async setUp({ auth }: Store): Promise<void> {
    const done = (code: string | undefined, run: () => Promise<void>): Promise<void> =>
      this.#retryUntilDone(code, run);
    for (const { user, password } of [ROOT_LOGIN, WORKER, ...USERS]) {
      await done('USER_EXISTS', () => auth.addUser(user, password));
      if (user !== 'root') await done('ROLE_EXISTS', () => auth.addRole(user));
      await done(undefined, () => auth.grantRole(user, user));
    }
    await done(undefined, () => auth.grant(WORKER.user, 'readwrite', { prefix: '' }));
    for (const { user } of USERS) {
      const role = teamOf(user);
      await done('ROLE_EXISTS', () => auth.addRole(role));
      await done(undefined, () => auth.grant(role, 'readwrite', { prefix: teamArea(user) }));
      this.#teams.set(user, 'none');
      this.#recordInitialGrant(user, { user });
      for (const area of this.#areas.filter((one) => one.user === user)) {
        await done(undefined, () => auth.grant(user, 'readwrite', { prefix: areaPrefix(area) }));
        this.#recordInitialGrant(user, { area: areaPrefix(area) });
        area.granted = 'readwrite';
      }
      this.#recordInitialGrant(role, { area: teamArea(user) });
    }
    // USER_EMPTY on a retry means that authentication is already enabled.
    await done('USER_EMPTY', () => auth.enable());
  }

  /** Changes permissions until `isRunning` returns false. */
  async change({ auth }: Store, isRunning: () => boolean): Promise<void> {
    const random = this.#random;
    while (isRunning()) {
      await this.#sleep(random.between(10, 200));
      const chance = random.next();
      if (chance < 0.1) await this.#resetPassword(auth, random.pick(USERS));
      else if (chance < 0.3) await this.#changeTeam(auth, random.pick(USERS).user);
      else await this.#changeArea(auth, random.pick(this.#areas));
    }
  }

  choices(name: string, user: string, random: SeededRandom): CallSource {
    this.record.userOf.set(name, user);
    const areas = this.#areas.filter((area) => area.user === user);
    const area = (): string => (random.chance(0.3) ? teamArea(user) : areaPrefix(random.pick(areas)));
    return new RestrictedCallGenerator(name, random, area);
  }

  /** Records a permission that is granted before any client starts. */
  #recordInitialGrant(role: string, about: PermissionChange['about']): void {
    const outcome = 'ok';
    this.record.changes.push({ role, about, to: 'readwrite', invokedMs: 0, settledMs: 0, outcome });
  }

  async #changeArea(auth: Store['auth'], area: Area): Promise<void> {
    const keys = { prefix: areaPrefix(area) };
    const to = this.#random.pick(
      (['none', 'read', 'write', 'readwrite', 'readwrite'] as const).filter((one) => one !== area.granted),
    );
    const options = { timeoutMs: CHANGE_TIMEOUT_MS };
    const outcome = await this.#recordChange(
      { role: area.user, about: { area: areaPrefix(area) }, to },
      'PERMISSION_NOT_GRANTED',
      () =>
        to === 'none' ? auth.revoke(area.user, keys, options) : auth.grant(area.user, to, keys, options),
    );
    if (outcome === 'ok') area.granted = to;
    if (outcome !== 'info') return;
    area.generation++;
    area.granted = 'none';
  }

  async #changeTeam(auth: Store['auth'], user: string): Promise<void> {
    const has = this.#teams.get(user);
    // Stop changing a role membership once its state is unknown.
    if (has === 'unknown') return;
    const to = has === 'none' ? 'readwrite' : 'none';
    const role = teamOf(user);
    const options = { timeoutMs: CHANGE_TIMEOUT_MS };
    const outcome = await this.#recordChange({ role, about: { user }, to }, 'ROLE_NOT_GRANTED', () =>
      to === 'none' ? auth.revokeRole(user, role, options) : auth.grantRole(user, role, options),
    );
    if (outcome === 'ok') this.#teams.set(user, to);
    if (outcome === 'info') this.#teams.set(user, 'unknown');
  }

  /** Sets the same password again, which forces the user's clients to reauthenticate. */
  async #resetPassword(auth: Store['auth'], { user, password }: Login): Promise<void> {
    try {
      await auth.changePassword(user, password, { timeoutMs: CHANGE_TIMEOUT_MS });
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
    }
  }

  /** Runs and records a change. `done` is the error code that means it is already in effect. */
  #recordChange(
    what: Pick<PermissionChange, 'role' | 'about' | 'to'>,
    done: string,
    run: () => Promise<void>,
  ): Promise<PermissionChange['outcome']> {
    const change: PermissionChange = { ...what, ...pendingChange(this.#nowMs()) };
    this.record.changes.push(change);
    return recordOutcome(change, this.#nowMs, run, done);
  }

  async #retryUntilDone(done: string | undefined, run: () => Promise<void>): Promise<void> {
    for (;;) {
      try {
        return await run();
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        if (error.code === done) return;
        if (!error.retryable && !error.maybeApplied) throw error;
        await this.#sleep(20);
      }
    }
  }
}

/** Generates small calls on a few keys under a prefix, whether or not the user has permission. */
class RestrictedCallGenerator implements CallSource {
  readonly #client: string;
  readonly #random: SeededRandom;
  readonly #area: () => string;
  #values = 0;

  constructor(client: string, random: SeededRandom, area: () => string) {
    this.#client = client;
    this.#random = random;
    this.#area = area;
  }

  next(): Call {
    const random = this.#random;
    const timeoutMs = random.int(1_000, 3_000);
    const area = this.#area();
    const key = `${area}${random.int(1, KEYS_PER_AREA)}`;
    const chance = random.next();
    if (chance < 0.55) return { kind: 'put', steps: [this.#put(key)], timeoutMs };
    if (chance < 0.6) return { kind: 'delete', steps: [{ type: 'delete', key }], timeoutMs };
    if (chance < 0.75) return { kind: 'get', steps: [{ type: 'get', key }], timeoutMs };
    if (chance < 0.82) {
      const scan: Step = { type: 'scan', start: area, end: endOf(area), limit: 0, reverse: false };
      return { kind: 'scan', steps: [scan], timeoutMs };
    }
    const compares = [{ target: 'version', relation: '<', key, end: undefined, operand: 2 }] as const;
    const other = `${this.#area()}0`;
    const inner = {
      type: 'put',
      key: other,
      value: this.#value(),
      lease: '0',
      prevKv: random.chance(0.5),
    } as const;
    const nested = {
      compares: random.chance(0.5) ? compares : [],
      success: [{ type: 'txn', compares: [], success: [inner], failure: [] } as const],
      failure: [],
    };
    return { kind: 'nested', steps: writesOf(nested), nested, timeoutMs };
  }

  onStart(): void {}

  onSettled(_operation: OperationRecord): void {}

  watch(): WatchSpec {
    const start = this.#area();
    return { start, end: endOf(start), fromRevision: 0 };
  }

  #put(key: string): Step {
    return { type: 'put', key, value: this.#value(), ttlMs: 0 };
  }

  #value(): string {
    return valueToken(this.#client, ++this.#values, 20);
  }
}

function areaPrefix({ user, number, generation }: Area): string {
  return `a/${user}.${number}.${generation}/`;
}

function teamOf(user: string): string {
  return `${user}-team`;
}

function teamArea(user: string): string {
  return `a/${user}.team/`;
}

function endOf(area: string): string {
  return `${area.slice(0, -1)}0`;
}
