/**
 * Compares the store clock (store_clock.ts) with this node's wall clock, and rejects reads at wall-clock
 * times that the store clock may have misdated.
 *
 * A node cannot know which of two clocks is wrong, or since when. So it translates no time. It rejects all of
 * them while the clocks disagree, and afterwards those from before they agreed again.
 *
 *     clock.json := { formatVersion, isOff, reliableFromMs, checksum }    missing until the clocks disagree
 *
 * Invariant: a wall clock that jumps away and back within one process costs no past times.
 */
import * as z from 'zod';
import { KvError } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import { BoundedWarnings } from '../../foundation/observability/logger.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { StateMachine } from '../../kv/state_machine.ts';
import type { Disk } from '../../storage/disk/disk.ts';
import { type ClockStatus, MAX_CLOCK_OFFSET_MS, offsetText } from '../../wire/messages/clock_status.ts';
import { verifyChecksummed, writeChecksummedJson } from '../directory/checksummed_json.ts';
import { SLEW, type StoreClock } from './store_clock.ts';

const FORMAT_VERSION = 1;
const FILE = 'clock.json';
const AGREED_OFFSET_MS = MAX_CLOCK_OFFSET_MS / 2;
/** Half the time that slewing needs from disagreement to agreement. Only a jump is faster. */
const JUMP_MS = (MAX_CLOCK_OFFSET_MS - AGREED_OFFSET_MS) / SLEW / 2;

const schema = z.object({ isOff: z.boolean(), reliableFromMs: z.number() });
type Saved = Pick<ClockStatus, 'isOff' | 'reliableFromMs'>;

interface ClockCheckOptions {
  readonly disk: Disk;
  /** The data directory. */
  readonly path: string;
  readonly clock: Clock;
  readonly storeClock: Pick<StoreClock, 'estimateMs' | 'known'>;
  readonly store: Pick<StateMachine, 'revisionAt'>;
  readonly logger: Logger;
}

export class ClockCheck {
  readonly #options: ClockCheckOptions;
  readonly #warnings: BoundedWarnings;
  #state: Saved = { isOff: false, reliableFromMs: 0 };
  #saved = this.#state;
  #saving: Promise<void> | undefined;
  /** When this process last saw the clocks disagree, by the monotonic clock. */
  #offAtMs: number | undefined;

  constructor(options: ClockCheckOptions) {
    this.#options = options;
    this.#warnings = new BoundedWarnings(options.logger, options.clock);
  }

  /** @throws DiskError */
  async load(): Promise<void> {
    const { disk, path } = this.#options;
    if (!(await disk.exists(`${path}/${FILE}`))) return;
    // Even a damaged file shows that the clocks once disagreed.
    this.#state = parse(await disk.readFile(`${path}/${FILE}`)) ?? { isOff: true, reliableFromMs: 0 };
    this.#saved = this.#state;
  }

  get status(): ClockStatus {
    const timeMs = this.#options.storeClock.estimateMs();
    const offsetMs = timeMs - this.#options.clock.wallMs();
    const { isOff, reliableFromMs } = this.#state;
    return { timeMs, offsetMs, isOff: isOff || Math.abs(offsetMs) > MAX_CLOCK_OFFSET_MS, reliableFromMs };
  }

  /** Compares the clocks and saves a change. Called about once a second. */
  run(): void {
    this.#compare();
    if (this.#saved === this.#state) return;
    this.#saving ??= this.#save().finally(() => {
      this.#saving = undefined;
    });
  }

  /** Compares a last time, because an embedded store may be open for less than a second. */
  async close(): Promise<void> {
    await this.#saving;
    this.run();
    await this.#saving;
  }

  /** @throws KvError INVALID_ARGUMENT, with the likely revisions, if `atTimeMs` cannot be mapped */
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
    const nowMs = clock.monotonicMs();
    if (Math.abs(offsetMs) > MAX_CLOCK_OFFSET_MS) {
      if (!this.#state.isOff || this.#offAtMs === undefined) {
        const problem = offsetText(offsetMs, "this node's wall clock");
        logger.warn(`${problem}: point-in-time reads and restores are rejected; check the clocks`, {
          offsetMs,
        });
        this.#state = { isOff: true, reliableFromMs };
      }
      this.#offAtMs = nowMs;
    } else if (this.#state.isOff && Math.abs(offsetMs) <= AGREED_OFFSET_MS) {
      const hasJumpedBack = this.#offAtMs !== undefined && nowMs - this.#offAtMs < JUMP_MS;
      this.#state = { isOff: false, reliableFromMs: hasJumpedBack ? reliableFromMs : timeMs };
      logger.info('the store clock agrees with the wall clock again', { offsetMs });
    }
  }

  async #save(): Promise<void> {
    const { disk, path } = this.#options;
    const state = this.#state;
    try {
      await writeChecksummedJson(disk, path, FILE, { formatVersion: FORMAT_VERSION, ...state });
      this.#saved = state;
    } catch (error) {
      this.#warnings.warn(`${FILE} could not be written; retrying`, { error });
    }
  }
}

function parse(bytes: Uint8Array): Saved | undefined {
  try {
    return verifyChecksummed(JSON.parse(new TextDecoder().decode(bytes)), schema);
  } catch {
    // The caller handles a damaged file.
    return undefined;
  }
}
