/**
 * Records in an archive that the store clock, which dates its objects, has disagreed with a wall clock. A
 * restore then rejects the times that a node would reject (node/replication/clock_check.ts).
 *
 *     clock.json := { clusterId, isOff, reliableFromMs, sha256 }     missing until the clocks first disagree
 *
 * Invariant: `reliableFromMs` never decreases.
 */
import * as z from 'zod';
import { KvError, messageOf } from '../errors.ts';
import type { Logger } from '../observability/logger.ts';
import type { Ports } from '../ports.ts';
import {
  clockStatusOf,
  MAX_CLOCK_OFFSET_MS,
  offsetFromCaller,
  offsetText,
} from '../wire/messages/clock_status.ts';
import type { NodeStatus } from '../wire/messages/messages.ts';
import type { ArchiveTarget } from './archive/archive_target.ts';
import { encodeChecked, readChecked } from './archive/checked_json.ts';
import { type Coverage, pointOf } from './archive/coverage.ts';

const NAME = 'clock.json';
/** A record that was removed or damaged is rewritten within this time. */
const RECHECK_MS = 60_000;
const schema = z.object({ clusterId: z.string(), isOff: z.boolean(), reliableFromMs: z.number() });

export interface ClockRecorderOptions {
  readonly target: ArchiveTarget;
  readonly ports: Ports;
  readonly logger: Logger;
  /** Fetches the status of every reachable member. */
  readonly statuses: () => Promise<readonly NodeStatus[]>;
}

export class ClockRecorder {
  readonly #options: ClockRecorderOptions;
  /** What the cluster reported when the record was last checked. */
  #checked = { report: '', atMs: 0 };

  constructor(options: ClockRecorderOptions) {
    this.#options = options;
  }

  /** Compares the store clock with the wall clocks of the leader and of this machine. Never rejects. */
  async update(): Promise<void> {
    try {
      await this.#update();
    } catch (error) {
      // The archiver itself reports an unreachable cluster or target.
      this.#options.logger.debug('the store clock could not be recorded', { reason: messageOf(error) });
    }
  }

  async #update(): Promise<void> {
    const { target, ports, logger, statuses } = this.#options;
    const sentMs = ports.clock.wallMs();
    const leader = (await statuses()).find(({ role }) => role === 'leader');
    const clock = leader === undefined ? undefined : clockStatusOf(leader);
    if (leader === undefined || clock === undefined) return;
    const { clusterId } = leader;
    const ownOffsetMs = offsetFromCaller(clock, sentMs, ports.clock.wallMs());
    const isOff = clock.isOff || Math.abs(ownOffsetMs) > MAX_CLOCK_OFFSET_MS;
    const report = `${clusterId} ${isOff} ${clock.reliableFromMs}`;
    const atMs = ports.clock.monotonicMs();
    if (report === this.#checked.report && atMs - this.#checked.atMs < RECHECK_MS) return;
    const found = await readChecked(target, NAME, schema);
    const old = typeof found === 'string' ? { clusterId, isOff: false, reliableFromMs: 0 } : found;
    // Only the cluster whose clock was off knows how that ended.
    const isUnknown = found === 'damaged' || (old.isOff && old.clusterId !== clusterId);
    const reliableFromMs = Math.max(old.reliableFromMs, clock.reliableFromMs, isUnknown ? sentMs : 0);
    if (isOff !== old.isOff || reliableFromMs !== old.reliableFromMs)
      await target.put(NAME, encodeChecked({ clusterId, isOff, reliableFromMs }));
    if (isOff && report !== this.#checked.report) {
      const problem = clock.isOff
        ? offsetText(clock.offsetMs, "the leader's wall clock")
        : offsetText(ownOffsetMs, "this machine's clock");
      logger.warn(`${problem}: restores at a time are rejected; check the clocks`);
    }
    this.#checked = { report, atMs };
  }
}

/** @throws KvError INVALID_ARGUMENT if the archive may have misdated the writes around `timeMs` */
export async function assertReliableTime(
  target: ArchiveTarget,
  { stretches }: Coverage,
  timeMs: number,
): Promise<void> {
  const found = await readChecked(target, NAME, schema);
  if (found === 'missing' || (found !== 'damaged' && !found.isOff && timeMs >= found.reliableFromMs)) return;
  const problem =
    found === 'damaged'
      ? `${NAME}, the archive's record of a wrong clock, is damaged`
      : `the store clock disagreed with the wall clock until ${found.isOff ? 'the end of the archive' : new Date(found.reliableFromMs).toISOString()}`;
  const before = stretches
    .flatMap(({ snapshots, segments }) => [
      ...snapshots.map(pointOf),
      ...segments.map(({ revision, toMs }) => ({ revision, timeMs: toMs })),
    ])
    .filter((point) => point.timeMs <= timeMs)
    .reduce((highest, { revision }) => Math.max(highest, revision), 0);
  const hint =
    before === 0 ? '' : ` If the store clock was right then, revision ${before} lies shortly before it.`;
  throw new KvError(
    'INVALID_ARGUMENT',
    `cannot map ${new Date(timeMs).toISOString()} to a revision: ${problem}.${hint} Use --revision instead of --at`,
  );
}
