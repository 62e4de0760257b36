/**
 * Compares the store clock (store_clock.ts) with this node's wall clock, and rejects reads at wall-clock
 * times that the store clock may have misdated.
 *
 * For example, a cluster's machines sleep for an hour, and its store clock then lags by an hour. Entries
 * written at 12:00 are stamped 11:00, so a read "as of 11:30" would wrongly include them. `assertReliable`
 * rejects that read.
 *
 * A node cannot know which of two clocks is wrong, or since when. So it never corrects a requested time.
 * While the clocks disagree (`isOff`), it rejects all reads at a wall-clock time. Once they agree again, it
 * rejects only reads at times before that moment (`reliableFromMs`).
 *
 *     clock.json := { formatVersion, isOff, reliableFromMs, lagMs, checksum }    missing until needed
 *
 * `lagMs` is at least as much as the store clock is behind. A small lag is common: a new leader continues
 * from a time that reached it late. If all nodes then restarted from their wall clocks, every TTL would end
 * early by the lag.
 *
 * A wrong clock goes undetected if no node or archiver runs while it is wrong. Nor does a sole voter detect a
 * slow clock that is then corrected. A restart shortens no TTL by more than 5 ms, and can lengthen one by 40
 * ms or a quarter of the lag, whichever is more, up to a second.
 *
 * Invariants:
 * - If the wall clock jumps away and back while one process runs, reads at earlier times work again.
 * - A member saves a new lag before it acknowledges an entry, so no restart shortens that entry's TTL.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import { lazy } from '../../foundation/lazy.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import { BoundedWarnings } from '../../foundation/observability/logger.ts';
import { type Moment, momentOf } from '../../foundation/pacing/moment.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { type ClockStatus, MAX_CLOCK_OFFSET_MS, offsetText } from '../../wire/messages/clock_status.ts';
import { verifyChecksummed, writeChecksummedJson } from '../directory/checksummed_json.ts';
import { SLEW, type StoreClock } from './store_clock.ts';

const FORMAT_VERSION = 1;
const FILE = 'clock.json';
const AGREED_OFFSET_MS = MAX_CLOCK_OFFSET_MS / 2;
/**
 * If the store clock and the wall clock disagree and then agree again within this time, one of them must have
 * jumped. Slewing alone needs twice this time to bring their offset from `MAX_CLOCK_OFFSET_MS` down to
 * `AGREED_OFFSET_MS`.
 */
const JUMP_MS = (MAX_CLOCK_OFFSET_MS - AGREED_OFFSET_MS) / SLEW / 2;
/**
 * A lag of the store clock is saved only if it exceeds the saved one by more than this. A restart may cut
 * that much from a TTL, which is within the 1% that the store clock may gain in half a second.
 */
const UNSAVED_LAG_MS = 5;

const schema = lazy(() =>
  z.object({
    isOff: z.boolean(),
    reliableFromMs: z.number(),
    lagMs: z.number().min(0).optional(),
  }),
);

interface Saved {
  readonly isOff: boolean;
  readonly reliableFromMs: number;
  readonly lagMs: number;
}

interface ClockCheckOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly clock: Clock;
  readonly storeClock: Pick<StoreClock, 'estimateMs' | 'known' | 'resume'>;
  readonly store: Pick<StateMachine, 'revisionAt'>;
  readonly logger: Logger;
}

export class ClockCheck {
  readonly #options: ClockCheckOptions;
  readonly #warnings: BoundedWarnings;
  #state: Saved = { isOff: false, reliableFromMs: 0, lagMs: 0 };
  #saved = this.#state;
  #saving: Promise<void> | undefined;
  /** When this process last saw the store clock and the wall clock disagree. */
  #offAt: Moment | undefined;
  /** When the store clock and the wall clock began to disagree, by the monotonic clock. */
  #offSinceMs = Number.NEGATIVE_INFINITY;

  constructor(options: ClockCheckOptions) {
    this.#options = options;
    this.#warnings = new BoundedWarnings(options.logger, options.clock);
  }

  /** @throws DiskError */
  async load(): Promise<void> {
    const { disk, path, storeClock } = this.#options;
    if (!(await disk.exists(`${path}/${FILE}`))) return;
    // If clock.json is damaged, assume the worst: that the store clock and the wall clock disagree.
    const file = parse(await disk.readFile(`${path}/${FILE}`)) ?? { isOff: true, reliableFromMs: 0 };
    // If the clocks disagree and clock.json does not give the lag, assume the largest possible one: the
    // store clock then continues from the time of the last applied entry.
    this.#state = { ...file, lagMs: file.lagMs ?? (file.isOff ? Number.POSITIVE_INFINITY : 0) };
    this.#saved = this.#state;
    storeClock.resume(this.#state.lagMs);
  }

  get status(): ClockStatus {
    const timeMs = this.#options.storeClock.estimateMs();
    const offsetMs = timeMs - this.#options.clock.wallMs();
    const { isOff, reliableFromMs } = this.#state;
    return { timeMs, offsetMs, isOff: isOff || Math.abs(offsetMs) > MAX_CLOCK_OFFSET_MS, reliableFromMs };
  }

  /**
   * Compares the store clock with the wall clock, and saves a changed result to clock.json. Called about once
   * a second.
   */
  run(): void {
    this.#compare();
    this.#startSaving();
  }

  /**
   * Compares the store clock with the wall clock. If a changed result is being written to clock.json, returns
   * a promise for the end of that write. The promise never rejects.
   */
  whenSaved(): Promise<void> | undefined {
    this.#compare();
    return this.#saving;
  }

  /**
   * Compares the store clock with the wall clock a last time and saves the result, because an embedded store
   * may close before the first periodic `run`.
   */
  async close(): Promise<void> {
    await this.#saving;
    this.run();
    await this.#saving;
  }

  /**
   * Checks that the wall-clock time `atTimeMs` can be mapped to a revision. It cannot if the store clock,
   * which stamps the revisions, disagrees with the wall clock now or did so after that time.
   * @throws KvError INVALID_ARGUMENT, which names the likely revisions
   */
  assertReliable(atTimeMs: number): void {
    this.#compare();
    const { store } = this.#options;
    const { isOff, offsetMs, reliableFromMs } = this.status;
    if (!isOff && (atTimeMs >= reliableFromMs || store.revisionAt(reliableFromMs) === undefined)) return;
    const revisionAt = (ms: number): string => `revision ${store.revisionAt(ms) ?? 'unknown (compacted)'}`;
    const problem = isOff
      ? offsetText(offsetMs, "this node's wall clock")
      : `the store clock disagreed with this node's wall clock until ${new Date(reliableFromMs).toISOString()}`;
    const shifted = isOff ? `, and ${revisionAt(atTimeMs + offsetMs)} if it had the current offset` : '';
    throw new KvError(
      'INVALID_ARGUMENT',
      `cannot map the time to a revision: ${problem}. It is ${revisionAt(atTimeMs)} if the store clock was ` +
        `correct at that time${shifted}; check the data at that revision, and specify a revision instead of the time`,
      { details: { atTimeMs, clockOffsetMs: offsetMs } },
    );
  }

  #compare(): void {
    const { clock, storeClock, logger } = this.#options;
    if (!storeClock.known) return;
    const { timeMs, offsetMs, reliableFromMs } = this.status;
    const before = this.#state;
    const lagMs = lagToSave(-offsetMs, before.lagMs);
    if (lagMs !== before.lagMs) this.#state = { ...before, lagMs };
    if (Math.abs(offsetMs) > MAX_CLOCK_OFFSET_MS) {
      if (!before.isOff || this.#offAt === undefined) {
        const problem = offsetText(offsetMs, "this node's wall clock");
        logger.warn(`${problem}: point-in-time reads and restores are rejected; check the clocks`, {
          offsetMs,
        });
      }
      this.#offAt = momentOf(clock);
      if (!before.isOff) {
        this.#offSinceMs = this.#offAt.monotonicMs;
        this.#state = { isOff: true, reliableFromMs, lagMs };
      }
    } else if (before.isOff && Math.abs(offsetMs) <= AGREED_OFFSET_MS) {
      this.#state = { isOff: false, reliableFromMs: this.#hasJumpedBack() ? reliableFromMs : timeMs, lagMs };
      logger.info('the store clock agrees with the wall clock again', { offsetMs });
    }
    if (this.#state !== before) this.#startSaving();
  }

  /**
   * Called when the store clock and the wall clock agree again. Returns true if the wall clock has jumped
   * back to the store clock, or if the two disagreed only briefly. In both cases the node assumes that the
   * store clock was right all along, and still allows reads at earlier times.
   */
  #hasJumpedBack(): boolean {
    if (this.#offAt === undefined) return false;
    const { monotonicMs, wallMs } = momentOf(this.#options.clock);
    const passedMs = monotonicMs - this.#offAt.monotonicMs;
    const hasWallJumped = Math.abs(wallMs - this.#offAt.wallMs - passedMs) >= AGREED_OFFSET_MS;
    return (hasWallJumped ? passedMs : monotonicMs - this.#offSinceMs) < JUMP_MS;
  }

  #startSaving(): void {
    if (this.#saved !== this.#state) this.#saving ??= this.#save();
  }

  async #save(): Promise<void> {
    const { disk, path } = this.#options;
    try {
      for (let state = this.#state; this.#saved !== state; state = this.#state) {
        await writeChecksummedJson(disk, path, FILE, { formatVersion: FORMAT_VERSION, ...state });
        this.#saved = state;
      }
    } catch (error) {
      this.#warnings.warn(`${FILE} could not be written; retrying`, { error });
    }
    this.#saving = undefined;
  }
}

/**
 * Returns the lag that clock.json should hold, given the store clock's present lag and the saved one. A new
 * value is rounded up by a margin, so that a lag that wavers or slews away causes few writes. The price is
 * that a TTL may end late after a restart, by up to twice the margin.
 */
function lagToSave(lagMs: number, savedMs: number): number {
  const marginMs = Math.min(Math.max(20, Math.ceil(lagMs / 8)), AGREED_OFFSET_MS / 2);
  const isCovered = lagMs <= savedMs + UNSAVED_LAG_MS && savedMs <= Math.max(0, lagMs) + 2 * marginMs;
  if (isCovered) return savedMs;
  return lagMs > UNSAVED_LAG_MS ? lagMs + marginMs : 0;
}

function parse(bytes: Uint8Array): z.infer<ReturnType<typeof schema>> | undefined {
  try {
    return verifyChecksummed(JSON.parse(new TextDecoder().decode(bytes)), schema());
  } catch {
    // clock.json is damaged. `load` then assumes that the store clock and the wall clock disagree.
    return undefined;
  }
}
