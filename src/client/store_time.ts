/** A client's reading of the store clock, by which keys expire, however wrong its own wall clock is. */
import { hasCode } from '../foundation/errors.ts';
import type { Ports } from '../foundation/ports.ts';
import type { Channel } from './types/channel.ts';

/** What it needs of store_core.ts. */
interface StoreCore {
  readonly ports: Ports;
  readonly channel: Channel;
  readonly isRemote: boolean;
  time: StoreTime | undefined;
  checkOpen(): void;
}

const NO_OPTIONS = {};
const SAMPLE_LIFE_MS = 10_000;
/** Clocks that differ by less count as equal. */
const TOLERANCE_MS = 100;
/** The store clock runs this slowly while it slews towards a wall clock. */
const SLOWEST_RATE = 0.99;

interface Sample {
  readonly storeMs: number;
  /** The store's time minus the wall clock. */
  readonly offsetMs: number;
  /** The clocks when the answer arrived. */
  readonly wallMs: number;
  readonly monotonicMs: number;
}

export class StoreTime {
  readonly #core: StoreCore;
  #sample: Sample | undefined;

  /** Returns the one that all views and layers of a store share. */
  static of(core: StoreCore): StoreTime {
    core.time ??= new StoreTime(core);
    return core.time;
  }

  private constructor(core: StoreCore) {
    this.#core = core;
  }

  /** The store's time, by the last `sync`, or else the wall clock. */
  nowMs(): number {
    return Math.floor(this.#core.ports.clock.wallMs() + (this.#sample?.offsetMs ?? 0));
  }

  /** A time that the store clock has reached. REQUIRES: a `sync` has resolved. */
  earliestMs(): number {
    const { ports, isRemote } = this.#core;
    const { storeMs, monotonicMs } = this.#sample!;
    // A new leader's clock may be a little behind the old one's.
    const marginMs = isRemote ? TOLERANCE_MS : 0;
    return Math.floor(storeMs + (ports.clock.monotonicMs() - monotonicMs) * SLOWEST_RATE - marginMs);
  }

  get isSynced(): boolean {
    const { clock } = this.#core.ports;
    const last = this.#sample;
    if (last === undefined) return false;
    const ageMs = clock.monotonicMs() - last.monotonicMs;
    return ageMs < SAMPLE_LIFE_MS && Math.abs(clock.wallMs() - last.wallMs - ageMs) < TOLERANCE_MS;
  }

  /** Returns the store's time. On a reader thread, and with a node before 0.4.0, that is the wall clock. */
  async sync(): Promise<number> {
    const core = this.#core;
    core.checkOpen();
    if (this.isSynced) return this.nowMs();
    const { clock } = core.ports;
    const [askedMs, askedAtMs] = [clock.wallMs(), clock.monotonicMs()];
    const answer = await core.channel.call?.('storeTime', [], NO_OPTIONS).catch((error: unknown) => {
      if (!hasCode(error, 'UNSUPPORTED')) throw error;
      return undefined;
    });
    const storeMs = answer ?? askedMs;
    const monotonicMs = clock.monotonicMs();
    const [aheadMs, tookMs] = [storeMs - askedMs, monotonicMs - askedAtMs];
    const isEqual = aheadMs > -TOLERANCE_MS && aheadMs < tookMs + TOLERANCE_MS;
    this.#sample = { storeMs, offsetMs: isEqual ? 0 : aheadMs, wallMs: askedMs + tookMs, monotonicMs };
    return this.nowMs();
  }
}
