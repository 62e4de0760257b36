/**
 * Records in an archive that the store clock, which dates its objects, has disagreed with a wall clock. A
 * restore then rejects the times that a node would reject (node/replication/clock_check.ts).
 *
 *     clock.json, clock.2.json := { generation, isOff, reliableFromMs, reliableFromGeneration, sha256 }
 *
 * Invariants:
 * - Both copies are missing until the clocks first disagree. The first copy is written first.
 * - `reliableFromMs` and `reliableFromGeneration` never decrease.
 */
import * as z from 'zod';
import { KvError, messageOf } from '../foundation/errors.ts';
import type { Logger } from '../foundation/observability/logger.ts';
import type { Ports } from '../foundation/ports.ts';
import {
  clockStatusOf,
  MAX_CLOCK_OFFSET_MS,
  offsetFromCaller,
  offsetText,
} from '../wire/messages/clock_status.ts';
import type { NodeStatus } from '../wire/messages/messages.ts';
import type { ArchiveTarget } from './archive/archive_target.ts';
import { encodeChecked, readChecked } from './archive/archive_target.ts';
import { type Coverage, pointOf } from './archive/coverage.ts';

const NAMES = ['clock.json', 'clock.2.json'] as const;
/** A record that was removed or damaged is rewritten within this time. */
const RECHECK_MS = 60_000;
const schema = z.object({
  /** The generation that was open at the last change. */
  generation: z.string(),
  isOff: z.boolean(),
  reliableFromMs: z.number(),
  /** An earlier generation ended with a wrong clock, so it may claim times long after its end. */
  reliableFromGeneration: z.string(),
});
type ClockRecord = z.infer<typeof schema>;

/** Returns the first readable copy, and whether all copies are readable. */
async function readRecord(
  target: ArchiveTarget,
): Promise<{ readonly found: ClockRecord | 'missing' | 'damaged'; readonly isWhole: boolean }> {
  const copies = await Promise.all(NAMES.map((name) => readChecked(target, name, schema)));
  const readable = copies.filter((copy) => typeof copy !== 'string');
  const found = readable[0] ?? (copies.includes('damaged') ? 'damaged' : 'missing');
  return { found, isWhole: readable.length === NAMES.length || found === 'missing' };
}

interface ClockRecorderOptions {
  readonly target: ArchiveTarget;
  readonly ports: Ports;
  readonly logger: Logger;
  /** Fetches the status of every reachable member. */
  readonly statuses: () => Promise<readonly NodeStatus[]>;
  /** Returns the open generation if the cluster proves to continue it. */
  readonly provenGeneration: () => Promise<string | undefined>;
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
    const { target, ports, logger, statuses, provenGeneration } = this.#options;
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
    const generation = await provenGeneration();
    if (generation === undefined) return;
    const { found, isWhole } = await readRecord(target);
    const none = { generation, isOff: false, reliableFromMs: 0, reliableFromGeneration: '' };
    const old = typeof found === 'string' ? none : found;
    // Only the history whose clock was off knows how that ended. A rollback keeps the cluster id.
    const isUnknown = found === 'damaged' || (old.isOff && old.generation !== generation);
    const reliableFromGeneration = isUnknown ? generation : old.reliableFromGeneration;
    const reliableFromMs = Math.max(old.reliableFromMs, clock.reliableFromMs, isUnknown ? sentMs : 0);
    const bytes = encodeChecked({ generation, isOff, reliableFromMs, reliableFromGeneration });
    if (isOff !== old.isOff || reliableFromMs !== old.reliableFromMs || isUnknown || !isWhole)
      for (const name of NAMES) await target.put(name, bytes);
    if (isOff && report !== this.#checked.report) {
      const problem = clock.isOff
        ? offsetText(clock.offsetMs, "the leader's wall clock")
        : offsetText(ownOffsetMs, "this machine's clock");
      logger.warn(`${problem}: point-in-time restores are rejected; check the clocks`);
    }
    this.#checked = { report, atMs };
  }
}

/**
 * @param generation The generation that the restore would read, if any covers the time.
 * @throws KvError INVALID_ARGUMENT if the archive may have misdated the writes around `timeMs`
 */
export async function assertReliableTime(
  target: ArchiveTarget,
  { stretches }: Coverage,
  timeMs: number,
  generation?: string,
): Promise<void> {
  const problem = problemAt((await readRecord(target)).found, timeMs, generation);
  if (problem === undefined) return;
  const before = stretches
    .flatMap(({ snapshots, segments }) => [
      ...snapshots.map(pointOf),
      ...segments.map(({ revision, toMs }) => ({ revision, timeMs: toMs })),
    ])
    .filter((point) => point.timeMs <= timeMs)
    .reduce((highest, { revision }) => Math.max(highest, revision), 0);
  const hint =
    before === 0
      ? ''
      : ` If the store clock was correct then, revision ${before} is shortly before that time.`;
  throw new KvError(
    'INVALID_ARGUMENT',
    `cannot map ${new Date(timeMs).toISOString()} to a revision: ${problem}.${hint} Use --revision instead of --at`,
  );
}

function problemAt(
  found: ClockRecord | 'missing' | 'damaged',
  timeMs: number,
  generation: string | undefined,
): string | undefined {
  if (found === 'missing') return undefined;
  if (found === 'damaged') return `${NAMES[0]}, the archive's record of a wrong clock, is damaged`;
  const until = (end: string): string => `the store clock disagreed with the wall clock until ${end}`;
  if (found.isOff) return until('the end of the archive');
  if (timeMs < found.reliableFromMs) return until(new Date(found.reliableFromMs).toISOString());
  const isEarlier = generation !== undefined && generation < found.reliableFromGeneration;
  return isEarlier ? until(`generation ${found.reliableFromGeneration} began`) : undefined;
}
